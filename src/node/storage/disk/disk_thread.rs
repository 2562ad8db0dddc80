//! A helper: a thread that writes and syncs files. It has no state, and executes one batch of changes at a
//! time.

use std::io;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::thread::JoinHandle;

use crate::node::raft::storage::Wake;
use crate::node::storage::disk::directory::{Directory, DiskChange, Helper, inspect};
use crate::node::storage::disk::inspection::Inspection;

/// One piece of the thread's work. At most one of each kind is unfinished.
enum Task<D: Directory> {
    Batch(Vec<DiskChange<D>>),
    Inspection(Inspection<D::Writer>),
}

/// The poll loop's handle to the thread.
pub(crate) struct DiskThread<D: Directory> {
    /// Sends work to the thread. `None` only during `drop`.
    tasks: Option<Sender<Task<D>>>,
    /// The result of each batch: `false` if bytes that were read back had a wrong checksum, or if there was
    /// no space to fill a file.
    results: Receiver<io::Result<bool>>,
    thread: Option<JoinHandle<()>>,
}

impl<D: Directory + Send> DiskThread<D>
where
    D::Writer: Send,
{
    /// Starts the thread.
    ///
    /// # Errors
    /// When a system call fails.
    pub(crate) fn start(directory: D, wake: Wake) -> io::Result<DiskThread<D>> {
        let (tasks, inbox) = channel();
        let (outbox, results) = channel();
        let work = move || execute_tasks(directory, inbox, outbox, wake);
        let thread = std::thread::Builder::new().name("disk".into()).spawn(work)?;
        Ok(DiskThread { tasks: Some(tasks), results, thread: Some(thread) })
    }
}

/// The thread's work. It ends when the handle is dropped.
fn execute_tasks<D: Directory>(
    mut directory: D,
    inbox: Receiver<Task<D>>,
    outbox: Sender<io::Result<bool>>,
    wake: Wake,
) {
    for task in inbox {
        match task {
            Task::Inspection(inspection) => inspect(&directory, inspection),
            Task::Batch(batch) => {
                let result = DiskChange::execute(&batch, &mut directory);
                // Close the files before the result is reported.
                drop(batch);
                let sent = outbox.send(result);
                if sent.is_err() {
                    return;
                }
            }
        }
        wake();
    }
}

impl<D: Directory> DiskThread<D> {
    fn send(&self, task: Task<D>) {
        let tasks = self.tasks.as_ref().expect("the sender exists until drop");
        tasks.send(task).expect("the thread lives as long as its handle");
    }
}

impl<D: Directory> Helper<D> for DiskThread<D> {
    fn begin(&mut self, batch: Vec<DiskChange<D>>) {
        self.send(Task::Batch(batch));
    }

    fn inspect(&mut self, _directory: &D, inspection: Inspection<D::Writer>) {
        self.send(Task::Inspection(inspection));
    }

    fn poll(&mut self) -> Option<io::Result<bool>> {
        match self.results.try_recv() {
            Ok(result) => Some(result),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => Some(Err(io::Error::other("the disk thread has ended"))),
        }
    }

    fn wait(&mut self) -> io::Result<bool> {
        self.results.recv().map_err(io::Error::other)?
    }
}

impl<D: Directory> Drop for DiskThread<D> {
    /// Waits for the thread, because it holds the directory's lock.
    fn drop(&mut self) {
        self.tasks = None;
        if let Some(thread) = self.thread.take() {
            // A panic in the thread has already ended the process.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier};

    use super::*;
    use crate::node::storage::data_dir::DataDir;

    /// The result is sent before the wake-up. Otherwise the poll loop would poll too early and then sleep,
    /// although the batch has finished.
    #[test]
    fn the_result_is_there_when_the_event_loop_is_woken() {
        let scratch = tempfile::tempdir().expect("there is space");
        let directory = DataDir::open(scratch.path()).expect("it is new");
        let woken = Arc::new(Barrier::new(2));
        let looked = Arc::new(Barrier::new(2));
        let wake = {
            let woken = Arc::clone(&woken);
            let looked = Arc::clone(&looked);
            move || {
                woken.wait();
                looked.wait();
            }
        };
        let mut thread = DiskThread::start(directory, Arc::new(wake)).expect("a thread");

        thread.begin(Vec::new());
        woken.wait();
        let result = thread.poll();
        looked.wait();
        assert!(matches!(result, Some(Ok(true))), "{result:?}");
    }
}
