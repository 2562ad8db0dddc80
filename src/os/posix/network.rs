//! Floating addresses are refused. They are safe only if the kernel removes them when their holder hangs or dies.

use std::io;

use crate::os::interfaces::Network;

pub(crate) fn open_network() -> io::Result<Box<dyn Network + Send>> {
    Err(io::Error::other("--address works only on Linux; run this command on a Linux host"))
}
