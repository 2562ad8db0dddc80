//! `keva push` of a few versions of one folder, as in `deliver/push.rs`. The pushes race, and some are killed.
//!
//! Most pushes are behind a proxy that refuses long requests, so that a few small keys need several transactions. At
//! each revision, the folder and each subfolder must have a mark, or be exactly one version.

use std::collections::BTreeMap;

use keva::client::Client;
use keva::tools::Failure;
use keva::tools::bulk::commit::{Ending, Span, commit};
use keva::tools::bulk::existing::{Reach, Wanted};
use keva::tools::bulk::marks::checksum;
use keva::tools::bulk::plan::Planner;
use keva::tools::bulk::task::{Mode, Task};

use super::host::SimHost;
use super::jobs::Job;
use super::report::Report;
use crate::checks::model::Model;
use crate::cluster::env::Env;
use crate::runner::marks::Mark;
use crate::runner::plan::stream;

const FOLDER: &str = "client/site/";
/// The folder and its subfolders, each with its number of keys.
const FOLDERS: [(&str, usize); 3] = [(FOLDER, 3), ("client/site/large/", 16), ("client/site/small/", 2)];
const VERSIONS: usize = 5;
/// The first versions have all keys, so they can be pushed without `--delete`.
const FULL_VERSIONS: usize = 3;
/// Each key has one of these values. So two versions have equal keys, which a push relies on and does not write.
const VALUES: [[u8; 40]; 2] = [[b'x'; 40], [b'y'; 40]];
/// The limits of the proxies. Each passes a request with all marks.
const REQUEST_BYTES_MAX: [Option<usize>; 4] = [None, Some(950), Some(950), Some(1_400)];

type Files = BTreeMap<String, Vec<u8>>;

/// A push that says that it is complete.
#[derive(Debug)]
pub(super) struct PushEnd {
    version: usize,
    revision: Option<u64>,
}

/// The files of a version. The seed of the run decides them.
fn files_of(seed: u64, version: usize) -> Files {
    let mut rng = stream(seed, 13_000 + version as u64);
    let mut files = Files::new();
    for (folder, count) in FOLDERS {
        for number in 0..count {
            if version < FULL_VERSIONS || rng.u32(..4) > 0 {
                files.insert(format!("{folder}{number}"), VALUES[rng.usize(..VALUES.len())].to_vec());
            }
        }
    }
    files
}

impl Job {
    pub(super) fn watch_folder(&mut self, host: &SimHost, client: &mut Client) {
        let (folder, _) = FOLDERS[self.rng.usize(..FOLDERS.len())];
        self.watch_set(host, client, folder);
    }

    pub(super) fn push(&mut self, host: &SimHost, client: &mut Client) {
        host.next_tag();
        host.set_signal_fatal(true);
        let mut state = host.state.lock();
        state.request_bytes_max = REQUEST_BYTES_MAX[self.rng.usize(..REQUEST_BYTES_MAX.len())];
        drop(state);

        let version = self.rng.usize(..VERSIONS);
        let files = files_of(self.seed, version);
        let wanted: Vec<Wanted<'_>> =
            files.iter().map(|(key, value)| Wanted { key, value, content_type: None, ttl: None }).collect();
        let deletes = version >= FULL_VERSIONS || self.rng.bool();
        let reach = if deletes { Reach::FolderWithDeletion(&|_| true) } else { Reach::Folder };
        let planner = Planner { task: Task::Push, mode: Mode::Write, prefix: FOLDER, in_use: None };
        let result = commit(client, planner, &wanted, reach, checksum(&wanted), |_, plan| {
            let Some(unfinished) = &plan.unfinished else { return Ok(()) };
            host.mark(Mark::PushRefusedBesideAnother);
            Err(Failure::usage(unfinished))
        });

        match result.map(|committed| committed.ending) {
            Ok(Ending::Complete { revision, span }) => {
                let is_atomic = matches!(span, Span::AtMostOne);
                host.mark(if is_atomic {
                    Mark::PushInOneTransaction
                } else {
                    Mark::PushInSeveralTransactions
                });
                host.report(Report::Push(PushEnd { version, revision }));
            }
            Ok(Ending::Interrupted { written, failure }) => {
                if !written.is_empty() {
                    host.mark(Mark::PushInterrupted);
                }
                host.report(Report::Error(failure.to_string()));
            }
            Err(failure) => host.report(Report::Error(failure.to_string())),
        }
    }
}

/// Whether a folder or one of its subfolders has a mark.
pub(super) fn is_marked(model: &Model, folder: &str, revision: u64) -> bool {
    model.range(folder, revision).any(|(key, _)| key.ends_with('/'))
}

fn stored_files(model: &Model, folder: &str, revision: u64) -> Files {
    model.range(folder, revision).map(|(key, content)| (key.to_string(), content.value.to_vec())).collect()
}

impl PushEnd {
    /// The folder was the pushed version, without a mark: at the reported revision, or else at one during the push.
    pub(super) fn check(&self, env: &Env, begun_at: u64) {
        let record = &env.checks.record;
        let files = files_of(env.plan.seed, self.version);
        let mut revisions = self.revision.map_or(begun_at..=record.len(), |revision| revision..=revision);
        let is_true = revisions.any(|revision| stored_files(&record.model, FOLDER, revision) == files);
        assert!(is_true, "a push reports {self:?}, but the folder did not have its files then");
    }
}

/// At the end: after each change, each folder without a mark was empty, or had the keys of one version.
pub(super) fn check_history(env: &mut Env) {
    let model = &env.checks.record.model;
    let mut marks = Vec::new();
    for change in model.changes.iter().filter(|change| change.key.starts_with(FOLDER)) {
        let revision = change.revision;
        if change.key.ends_with('/') && change.value.is_some() {
            if model.at(&change.key, revision - 1).is_some() {
                marks.push(Mark::PushTookOver);
            } else if *change.key != *FOLDER {
                marks.push(Mark::SubfolderMarked);
            }
        }

        for (folder, _) in FOLDERS {
            let stored = stored_files(model, folder, revision);
            let is_version = |version| {
                let files = files_of(env.plan.seed, version);
                files.iter().filter(|(key, _)| key.starts_with(folder)).eq(&stored)
            };
            let is_whole = stored.is_empty() || (0..VERSIONS).any(is_version);
            assert!(is_whole || is_marked(model, folder, revision), "{folder} is a mixture at {revision}");
        }
    }
    for mark in marks {
        env.mark(mark);
    }
}
