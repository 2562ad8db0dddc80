//! Writes the keys of an import or a copy: asks whether the cluster takes them, and then plans and writes them like the
//! files of `keva push`.

use std::collections::BTreeSet;

use crate::client::keys::Put;
use crate::client::scan::{Targets, common_prefix};
use crate::client::transaction::Condition;
use crate::client::{Client, Refusal};
use crate::tools::bulk::commit::commit;
use crate::tools::bulk::existing::{Reach, Wanted};
use crate::tools::bulk::in_use::{Folders, InUse, Skip, probe};
use crate::tools::bulk::marks::checksum;
use crate::tools::bulk::plan::{Decision, Plan, Planner};
use crate::tools::bulk::report::Report;
use crate::tools::bulk::task::{Mode, Task};
use crate::tools::deliver::exclude::{Exclude, is_excluded};
use crate::tools::failure::Failure;
use crate::tools::mistakes::dry_run::WriteCheck;
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::held::locked_state;
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::{NameList, quoted};

/// How keys are written to the cluster.
pub(crate) struct Upload<'a> {
    pub(crate) task: Task,
    pub(crate) mode: Mode,
    /// The prefix that the user has named for the keys. It may be empty.
    pub(crate) prefix: &'a str,
    pub(crate) overwrites: bool,
    /// Whether the other keys with the prefix are deleted.
    pub(crate) deletes: bool,
    /// The patterns for the names after the prefix that are neither written nor deleted.
    pub(crate) exclude: &'a [Exclude],
    pub(crate) force: Force,
}

/// The keys to write, and what the user should know about them.
#[derive(Default)]
pub(crate) struct Input<'a> {
    /// The keys, in their order.
    pub(crate) wanted: Vec<Wanted<'a>>,
    /// The keys that the source has, but that are left out. They are not deleted.
    pub(crate) left_out: BTreeSet<&'a str>,
    pub(crate) suspicions: Vec<String>,
    /// The warnings to print unless the command is refused.
    pub(crate) notices: Vec<String>,
}

impl Upload<'_> {
    /// Writes the keys, and prints the report.
    pub(crate) fn run(&self, client: &mut Client, input: Input<'_>) -> Result<(), Failure> {
        let Input { mut wanted, left_out, mut suspicions, mut notices } = input;
        let sources = wanted.iter().map(|wanted| wanted.key).chain(left_out.iter().copied());
        suspicions.extend(self.unmatched_patterns(client, sources, shared_prefix(&wanted))?);
        wanted.retain(|wanted| !self.excludes(wanted.key));

        let prefix = if self.deletes { self.prefix } else { shared_prefix(&wanted) };
        let is_surplus = |key: &str| !left_out.contains(key) && !self.excludes(key);
        let mut in_use = None;
        let mut reach = Reach::Nothing;
        if self.deletes || !wanted.is_empty() {
            in_use = Some(self.check_cluster(client, prefix, &wanted)?);
            reach = if self.deletes { Reach::FolderWithDeletion(&is_surplus) } else { Reach::WantedKeys };
        }

        let planner = Planner { task: self.task, mode: self.mode, prefix, in_use: in_use.as_ref() };
        let committed = commit(client, planner, &wanted, reach, checksum(&wanted), |client, plan| {
            self.check_plan(client, plan, &suspicions)?;
            for notice in notices.drain(..) {
                warn(&notice);
            }
            Ok(())
        })?;
        Report::of(client, committed, planner)?.conclude()
    }

    fn excludes(&self, key: &str) -> bool {
        is_excluded(self.exclude, &key[self.prefix.len()..])
    }

    /// Describes the patterns that match no key of the source and none of the cluster. With a typo in such a pattern, the
    /// command would overwrite the keys that it should spare.
    fn unmatched_patterns<'k>(
        &self,
        client: &mut Client,
        sources: impl Iterator<Item = &'k str>,
        shared_prefix: &str,
    ) -> Result<Vec<String>, Failure> {
        let mut unmatched: Vec<&Exclude> = self.exclude.iter().collect();
        let strike = |unmatched: &mut Vec<&Exclude>, key: &str| {
            unmatched.retain(|pattern| !pattern.matches_name(&key[self.prefix.len()..]));
        };
        for key in sources {
            strike(&mut unmatched, key);
        }
        if !unmatched.is_empty() && !self.force.is_given() {
            let prefix = if self.prefix.is_empty() { shared_prefix } else { self.prefix };
            client.call().scan_keys(prefix, Targets::All, |page| {
                for listed in page {
                    strike(&mut unmatched, &listed.key);
                }
            })?;
        }

        Ok(unmatched.into_iter().map(|pattern| pattern.describe_miss("on either side")).collect())
    }

    /// Finds out before the first write whether the cluster takes the keys. Returns what is in use there.
    fn check_cluster(
        &self,
        client: &mut Client,
        prefix: &str,
        wanted: &[Wanted<'_>],
    ) -> Result<InUse, Failure> {
        probe(client, prefix).map_err(|reason| {
            let text = format!("cannot list the keys that begin with {prefix:?}: {reason}");
            Failure::caused_by(reason, self.nothing_written(&text))
        })?;
        if !self.mode.is_dry_run() {
            self.check_writes(client, wanted)?;
        }

        let mut folders = if self.deletes { Folders::All } else { Folders::none() };
        for Wanted { key, .. } in wanted {
            folders.add_key(key);
        }
        InUse::within(client, prefix, &folders)
    }

    /// Refuses a plan that is probably a mistake, or if the input has `suspicions`. A dry run also fails if the nodes
    /// would refuse a value.
    fn check_plan(&self, client: &mut Client, plan: &Plan<'_>, suspicions: &[String]) -> Result<(), Failure> {
        if !self.overwrites {
            self.refuse_existing(plan)?;
        }

        let mut suspicions = suspicions.to_vec();
        suspicions.extend(plan.unfinished.clone());
        suspicions.extend(plan.lost_folders(self.prefix));
        suspicions.extend(plan.steps.iter().find_map(|step| match &step.decision {
            Decision::Skip(Skip::Guarded { lock }) => Some(locked_state(lock)),
            _ => None,
        }));
        self.force.refuse(suspicions)?;

        if self.mode.is_dry_run() { WriteCheck::of_plan(client, plan) } else { Ok(()) }
    }

    fn refuse_existing(&self, plan: &Plan<'_>) -> Result<(), Failure> {
        let mut existing = NameList::default();
        let mut count = 0;
        for step in &plan.steps {
            if step.wanted.is_some() && step.found != Condition::Absent {
                existing.add(&step.key);
                count += 1;
            }
        }
        let Some(existing) = existing.describe("key") else { return Ok(()) };

        let verb = if count == 1 { "exists" } else { "exist" };
        let alternative = if self.prefix.is_empty() { ", or use --prefix" } else { "" };
        Err(Failure::no(
            self.nothing_written(&format!("{existing} {verb} already; add --overwrite{alternative}")),
        ))
    }

    /// Asks whether the nodes take the keys.
    fn check_writes(&self, client: &mut Client, wanted: &[Wanted<'_>]) -> Result<(), Failure> {
        if let Some(largest) = wanted.iter().max_by_key(|wanted| wanted.value.len()) {
            self.check_write(client, largest.key, largest.value.len())?;
        }
        // Rights are prefixes. One that covers the first key and the last covers all. A token with several
        // prefixes may still lack a key between them: a large import stops there.
        let mut keys = wanted.iter();
        for outer in [keys.next(), keys.next_back()].into_iter().flatten() {
            self.check_write(client, outer.key, 0)?;
        }
        Ok(())
    }

    /// Asks whether a value of this size may be written to the key.
    fn check_write(&self, client: &mut Client, key: &str, value_bytes: usize) -> Result<(), Failure> {
        let Err(mut error) = client.call().check_write(Put::new(key, vec![0; value_bytes])) else {
            return Ok(());
        };
        if error.is_refused(Refusal::ValueTooLarge) {
            error.reason = format!(
                "its value has {value_bytes} bytes, more than the nodes take; raise max_value_size in keva.toml, \
                 or leave the key out with --exclude"
            );
        }
        let text = self.nothing_written(&format!("cannot write {}: {error}", quoted(key)));
        Err(Failure::caused_by(error, text))
    }

    fn nothing_written(&self, reason: &str) -> String {
        format!("nothing was {}: {reason}", self.task.participle())
    }
}

/// The longest common prefix of sorted keys.
fn shared_prefix<'a>(wanted: &[Wanted<'a>]) -> &'a str {
    wanted.first().zip(wanted.last()).map_or("", |(first, last)| common_prefix(first.key, last.key))
}
