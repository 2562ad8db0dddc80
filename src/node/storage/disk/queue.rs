//! The changes that wait for one helper, and the batch that it executes: see `write_behind.rs`.

use std::io;
use std::rc::Rc;
use std::sync::mpsc::{Receiver, channel};

use crate::node::storage::disk::directory::{Directory, DiskChange, Helper, inspect};
use crate::node::storage::disk::inspection::{Findings, Inspection, NeededFile};
use crate::node::storage::disk::loss::Loss;

/// The disk changes that wait for one helper thread, and the state of its running batch.
pub(super) struct Queue<D: Directory> {
    pub(super) directory: D,
    pub(super) helper: Option<Box<dyn Helper<D>>>,
    /// The next batch.
    pub(super) changes: Vec<DiskChange<D>>,
    /// Bytes that the next batch writes.
    pub(super) bytes: usize,
    pub(super) bytes_max: usize,
    /// The number of the next batch, starting at 1.
    pub(super) next: u64,
    /// The file names in the renames and removals of the batch that the helper is executing. `None`: no batch
    /// is running.
    pub(super) in_flight: Option<Vec<String>>,
    /// The error of a failed batch, which every later wait returns again. Otherwise a caller that tolerates some
    /// errors, such as a full disk, could swallow it, and the batch would then count as durable.
    pub(super) failure: Option<(io::ErrorKind, String)>,
    /// Whether a checksum check or a fill has failed since the last `WriteBehind::take_mismatch`.
    pub(super) has_mismatch: bool,
    pub(super) loss: Rc<Loss>,
    /// Where the findings of the running inspection arrive.
    pub(super) findings: Option<Receiver<Findings>>,
}

impl<D: Directory> Queue<D> {
    pub(super) fn change(&mut self, change: DiskChange<D>) -> io::Result<()> {
        if self.helper.is_none() {
            let checks_passed = DiskChange::execute(&[change], &mut self.directory)?;
            self.note_checks(checks_passed);
            return Ok(());
        }

        if let DiskChange::Write(_, _, bytes) = &change {
            self.bytes += bytes.len();
        }
        self.changes.push(change);

        // A stalled disk must not fill the memory. The node blocks instead, and the other nodes take over.
        if self.bytes > self.bytes_max {
            self.settle()?;
        }
        Ok(())
    }

    pub(super) fn begin(&mut self) -> io::Result<()> {
        self.check_failure()?;
        assert!(self.in_flight.is_none(), "one batch at a time");
        let Some(helper) = &mut self.helper else { return Ok(()) };
        if self.changes.is_empty() {
            return Ok(());
        }

        let batch = std::mem::take(&mut self.changes);
        self.bytes = 0;
        let names = batch.iter().flat_map(DiskChange::names).cloned().collect();
        self.in_flight = Some(names);
        self.next += 1;
        helper.begin(batch);
        Ok(())
    }

    pub(super) fn is_busy(&mut self) -> io::Result<bool> {
        self.check_failure()?;
        if self.in_flight.is_none() {
            return Ok(false);
        }
        let Some(helper) = &mut self.helper else { return Ok(false) };
        let Some(result) = helper.poll() else { return Ok(true) };

        self.finish_batch(result)?;
        Ok(false)
    }

    /// Waits until all changes are executed.
    pub(super) fn settle(&mut self) -> io::Result<()> {
        self.check_failure()?;
        while self.in_flight.is_some() || !self.changes.is_empty() {
            if self.in_flight.is_some()
                && let Some(helper) = &mut self.helper
            {
                let result = helper.wait();
                self.finish_batch(result)?;
            }
            self.begin()?;
        }
        Ok(())
    }

    pub(super) fn begin_inspection(
        &mut self,
        mut needed: Vec<NeededFile<D::Writer>>,
        mut spares: Vec<String>,
        includes_directory: bool,
    ) {
        if self.findings.is_some() {
            return;
        }
        needed.retain(|file| !self.affects(&file.name));
        spares.retain(|name| !self.affects(name));

        let (reply, findings) = channel();
        self.findings = Some(findings);
        let inspection = Inspection { needed, spares, includes_directory, reply };
        match &mut self.helper {
            Some(helper) => helper.inspect(&self.directory, inspection),
            None => inspect(&self.directory, inspection),
        }
    }

    pub(super) fn take_findings(&mut self) -> Option<Findings> {
        let findings = self.findings.as_ref()?.try_recv().ok()?;
        self.findings = None;
        if let Some(name) = &findings.lost {
            self.loss.record(&self.directory.path(name));
        }
        Some(findings)
    }

    fn finish_batch(&mut self, result: io::Result<bool>) -> io::Result<()> {
        if let Err(error) = &result {
            self.failure = Some((error.kind(), error.to_string()));
        }
        self.note_checks(result?);
        self.in_flight = None;
        Ok(())
    }

    fn check_failure(&self) -> io::Result<()> {
        match &self.failure {
            Some((kind, text)) => Err(io::Error::new(*kind, text.clone())),
            None => Ok(()),
        }
    }

    /// The number of the last finished batch.
    pub(super) fn last_finished(&self) -> u64 {
        let last_begun = self.next - 1;
        if self.in_flight.is_some() { last_begun - 1 } else { last_begun }
    }

    /// Remembers a failed check for `WriteBehind::take_mismatch`.
    fn note_checks(&mut self, checks_passed: bool) {
        if !checks_passed {
            self.has_mismatch = true;
        }
    }

    /// Whether a rename or a removal that affects this name is queued or running.
    pub(super) fn affects(&self, name: &str) -> bool {
        if let Some(in_flight) = &self.in_flight
            && in_flight.iter().any(|other| other == name)
        {
            return true;
        }
        self.changes.iter().flat_map(DiskChange::names).any(|other| other == name)
    }
}
