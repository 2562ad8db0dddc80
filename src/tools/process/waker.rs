//! A pause that other threads can end. Unlike the timeout of a condition variable, it counts the time of a suspend.

use std::io::{self, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use crate::tools::process::boot_time::IDLE_WAIT;
use crate::tools::terminal::readable::wait_readable;

/// Lets one thread pause until another wakes it. Only one thread may pause on a waker.
#[derive(Clone, Debug)]
pub(crate) struct Waker {
    reader: Arc<UnixStream>,
    writer: Arc<UnixStream>,
}

impl Waker {
    pub(super) fn new() -> io::Result<Waker> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        Ok(Waker { reader: Arc::new(reader), writer: Arc::new(writer) })
    }

    /// Ends the present pause, or else the next one.
    pub(crate) fn wake(&self) {
        // A full socket ends the pause too.
        let _ = (&*self.writer).write(&[0]);
    }

    /// Sleeps until `wake` is called, or `timeout` has passed. May return early.
    pub(super) fn pause(&self, timeout: Duration) {
        wait_readable(&self.reader, timeout.min(IDLE_WAIT));
        // There is nothing to read after a timeout.
        let _ = (&*self.reader).read(&mut [0; 64]);
    }
}
