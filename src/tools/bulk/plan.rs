//! Decides what a push, an import, a restore or an undo does with each key.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use crate::client::Client;
use crate::client::listing::parent_folder;
use crate::client::transaction::{Condition, Operation};
use crate::common::limits::VERSION_OVERHEAD_BYTES;
use crate::tools::bulk::existing::{Comparison, Existing, ExistingKeys, Reach, Wanted};
use crate::tools::bulk::in_use::{
    InUse, LockState, Skip, directories_of, guarding_lock, lock_reason, lock_state,
};
use crate::tools::bulk::marks::FolderKeys;
use crate::tools::bulk::origin::Origin;
use crate::tools::bulk::task::{Mode, Task};
use crate::tools::bulk::usage::Usage;
use crate::tools::failure::Failure;
use crate::tools::terminal::diff;
use crate::tools::terminal::output::has_colours;
use crate::tools::terminal::table::{NameList, quoted};

/// What happens to a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Decision {
    Create,
    Overwrite,
    /// Overwrite an existing key that has a time to live. It may be a certificate, or a key that another client
    /// has claimed.
    OverwriteExpiring,
    Delete,
    /// The key is as it is wanted already.
    Equal,
    Skip(Skip),
}

impl Decision {
    /// Whether the key is written or deleted.
    pub(crate) fn is_change(&self) -> bool {
        !matches!(self, Decision::Equal | Decision::Skip(_))
    }
}

/// The decision about one key, and what it relies on.
#[derive(Debug)]
pub(crate) struct PlanStep<'a> {
    pub(crate) key: Cow<'a, str>,
    /// `None` if the key is to be deleted.
    pub(crate) wanted: Option<&'a Wanted<'a>>,
    pub(crate) decision: Decision,
    /// The state in which the plan has found the key.
    pub(crate) found: Condition,
    /// The lock that must be free while the key is changed, such as that of a Terraform state.
    pub(super) lock: Option<String>,
}

impl PlanStep<'_> {
    pub(super) fn operation(&self) -> Operation {
        match self.wanted {
            Some(wanted) => Operation::put(wanted.key, wanted.value, wanted.content_type, wanted.ttl),
            None => Operation::delete(&self.key),
        }
    }

    /// The size of the new value. It is 0 for a deletion.
    pub(crate) fn value_bytes(&self) -> usize {
        self.wanted.map_or(0, |wanted| wanted.value.len())
    }
}

/// The decisions about all keys.
pub struct Plan<'a> {
    /// One step for each wanted key in their order, and then one for each key to delete.
    pub(crate) steps: Vec<PlanStep<'a>>,
    pub(crate) existing: ExistingKeys,
    /// The keys that are or could be the marks of its folders. A batch of a restore has none.
    pub(super) folders: FolderKeys,
    /// Describes the unfinished change of another command that this plan would disturb.
    pub unfinished: Option<String>,
    /// A lock that guards a changed key, and that the client may not read.
    pub(crate) hidden_lock: Option<String>,
}

impl<'a> Plan<'a> {
    /// The steps that write or delete a key.
    pub(crate) fn changes(&self) -> impl Iterator<Item = &PlanStep<'a>> {
        self.steps.iter().filter(|step| step.decision.is_change())
    }

    /// The lines that the key of a step would lose and gain, if the plan was made for [`Mode::Diff`].
    pub(crate) fn diff(&self, step: &PlanStep<'_>) -> String {
        let existing = self.existing.keys.get(&*step.key);
        if existing.is_some_and(|existing| existing.has_wanted_value) {
            return String::from(
                "(the value is the same; the time to live or the content type may differ)\n",
            );
        }
        let old = existing.and_then(|existing| existing.old_value.as_deref()).unwrap_or_default();
        let new = step.wanted.map(|wanted| wanted.value).unwrap_or_default();
        diff::compare(old, new, has_colours())
    }

    /// Whether one of the plan's folders has the mark of a large change.
    pub(crate) fn has_marks(&self) -> bool {
        self.folders.has_marks()
    }

    /// About how many bytes the history needs for the changes.
    pub(super) fn history_bytes(&self) -> u64 {
        let old_bytes = |step: &PlanStep<'_>| self.existing.keys.get(&*step.key).map_or(0, |old| old.size);
        self.changes().map(|step| VERSION_OVERHEAD_BYTES + 2 * step.key.len() as u64 + old_bytes(step)).sum()
    }

    /// Describes the mistake if no wanted key exists, and `--delete` would empty a folder below `prefix`. The prefix is
    /// then one level too high, as `apps/$NAME` is without `NAME`.
    pub(crate) fn lost_folders(&self, prefix: &str) -> Option<String> {
        let mut wanted: BTreeSet<&str> = BTreeSet::new();
        let mut shrinking = BTreeSet::new();
        for step in &self.steps {
            if step.wanted.is_some() && step.found != Condition::Absent {
                return None;
            }
            if step.wanted.is_some() {
                wanted.insert(&step.key);
            } else if step.decision == Decision::Delete {
                shrinking.insert(parent_folder(&step.key));
            }
        }

        let mut lost = NameList::default();
        for folder in shrinking {
            let has_wanted_key = wanted.range(folder..).next().is_some_and(|key| key.starts_with(folder));
            if folder != prefix && !has_wanted_key {
                lost.add(folder);
            }
        }
        Some(format!(
            "{} has none of the new keys, and --delete would empty {}; is a variable in the prefix empty?",
            quoted(prefix),
            lost.describe("folder")?
        ))
    }
}

/// Makes plans. Several threads can share it, each with its own client.
#[derive(Clone, Copy)]
pub struct Planner<'a> {
    pub task: Task,
    pub mode: Mode,
    /// All keys begin with this prefix, and the client may read it, unless the reach names other prefixes.
    pub prefix: &'a str,
    /// The keys of tools that are not even created. `None` for a push without `--delete`, and for a
    /// restore into a cluster without keys.
    pub in_use: Option<&'a InUse>,
}

impl Planner<'_> {
    /// Compares the wanted keys with the cluster, and decides about each. No key may be wanted twice.
    pub(super) fn plan<'a>(
        self,
        client: &mut Client,
        wanted: &'a [Wanted<'a>],
        reach: Reach<'_>,
        earlier: ExistingKeys,
    ) -> Result<Plan<'a>, Failure> {
        let named = || wanted.iter().map(|wanted| wanted.key).chain(reach.unwanted().iter().copied());
        let locks: BTreeSet<String> = named().filter_map(guarding_lock).collect();
        let mut folders = BTreeSet::new();
        let is_restored_batch = matches!(self.task, Task::Restore { .. }) && !reach.is_folder();
        if !is_restored_batch && !matches!(reach, Reach::Nothing) {
            folders.extend(named().chain([self.prefix]).flat_map(directories_of));
        }
        let others = folders.iter().copied().chain(locks.iter().map(String::as_str)).collect();
        let comparison = Comparison::new(wanted, reach, self.task, self.mode).after(earlier);
        let existing = comparison.read(client, self.prefix, &others)?;

        let mut steps = Vec::with_capacity(wanted.len());
        for wanted in wanted {
            let existing = existing.keys.get(wanted.key);
            let found = existing.map_or(Condition::Absent, |existing| Condition::Revision(existing.revision));
            let decision = self.decide_write(wanted, existing);
            steps.push(PlanStep {
                key: wanted.key.into(),
                wanted: Some(wanted),
                decision,
                found,
                lock: None,
            });
        }
        if matches!(reach, Reach::FolderWithDeletion(_) | Reach::NamedKeys { .. }) {
            let deletions = self.deletions(wanted, &existing, reach);
            steps.extend(deletions);
        }

        let prefixes = reach.prefixes(self.prefix);
        let is_listed = |key: &str| prefixes.iter().any(|prefix| key.starts_with(prefix));
        // The input has no key in a folder that is only deleted.
        folders.extend(steps[wanted.len()..].iter().flat_map(|step| directories_of(&step.key)));
        // A command that takes over the mark of its folder also takes those of the subfolders.
        let is_marked = existing.marks.contains_key(self.prefix);
        folders.extend(
            existing.marks.keys().map(String::as_str).filter(|mark| is_marked || reach.deletes(mark)),
        );
        let mut folders = FolderKeys::read(client, &folders, &existing, is_listed)?;
        for wanted in wanted.iter().filter(|wanted| wanted.key.ends_with('/')) {
            folders.reserve(wanted.key);
        }

        let mut plan = Plan { steps, existing, folders, unfinished: None, hidden_lock: None };
        if !matches!(reach, Reach::Nothing) {
            respect_locks(client, &mut plan, is_listed)?;
        }
        Ok(plan)
    }

    /// The steps for the existing keys that are not wanted, and for the named ones that are gone already.
    fn deletions<'a>(
        self,
        wanted: &[Wanted<'_>],
        found: &ExistingKeys,
        reach: Reach<'_>,
    ) -> Vec<PlanStep<'a>> {
        let wanted_keys: BTreeSet<&str> = wanted.iter().map(|wanted| wanted.key).collect();
        let mut steps = Vec::new();
        for (key, existing) in &found.keys {
            if !wanted_keys.contains(key.as_str()) && reach.deletes(key) {
                steps.push(PlanStep {
                    key: key.clone().into(),
                    wanted: None,
                    decision: self.decide_deletion(key, existing),
                    found: Condition::Revision(existing.revision),
                    lock: None,
                });
            }
        }
        for key in reach.unwanted() {
            if !found.keys.contains_key(*key) && !found.marks.contains_key(*key) {
                let key = key.to_string().into();
                steps.push(PlanStep {
                    key,
                    wanted: None,
                    decision: Decision::Equal,
                    found: Condition::Absent,
                    lock: None,
                });
            }
        }
        steps
    }

    fn decide_write(self, wanted: &Wanted<'_>, existing: Option<&Existing>) -> Decision {
        if existing.is_some_and(|existing| self.is_equal(wanted, existing)) {
            return Decision::Equal;
        }
        if let Some(reason) = self.use_by_tool(wanted.key, existing.is_some()) {
            return Decision::Skip(reason);
        }

        let Some(Existing { usage, .. }) = existing else { return Decision::Create };
        // With the older key of a backup, a job could run again.
        let is_newer_run = *usage == Usage::JobRun && matches!(self.task, Task::Restore { .. });
        if let Some(reason) = Skip::of_newer(self.restored_origin(wanted)) {
            Decision::Skip(reason)
        } else if usage.is_held_or_renewed() || is_newer_run {
            Decision::Skip(Skip::Held(*usage))
        } else if *usage == Usage::Permanent {
            Decision::Overwrite
        } else {
            Decision::OverwriteExpiring
        }
    }

    fn decide_deletion(self, key: &str, existing: &Existing) -> Decision {
        if let Some(reason) = self.use_by_tool(key, true) {
            Decision::Skip(reason)
        } else if existing.usage.is_held_or_renewed() || existing.usage == Usage::JobRun {
            // Without the key of its run, a job would run again.
            Decision::Skip(Skip::Held(existing.usage))
        } else {
            Decision::Delete
        }
    }

    /// Whether a write would change nothing that the source says about the key. A file of a push has only a value. A
    /// time to live is equal only if a client renews it, because a write starts it again.
    fn is_equal(self, wanted: &Wanted<'_>, existing: &Existing) -> bool {
        if !existing.has_wanted_value {
            return false;
        }
        match self.task {
            Task::Push | Task::Edit => true,
            Task::Undo => wanted.ttl.is_some() == existing.has_ttl && !existing.has_other_type,
            Task::Restore { own_revision } if existing.revision <= own_revision => true,
            Task::Copy | Task::Import { .. } | Task::Restore { .. } => {
                let has_equal_ttl =
                    if wanted.ttl.is_some() { existing.usage == Usage::Renewed } else { !existing.has_ttl };
                has_equal_ttl && !existing.has_other_type
            }
        }
    }

    /// The reason to leave this key to a tool such as Terraform or Patroni, if there is one.
    fn use_by_tool(self, key: &str, exists: bool) -> Option<Skip> {
        if let Some(in_use) = self.in_use {
            return in_use.reason_to_skip(key);
        }
        if exists { lock_reason(key).map(|reason| Skip::Lock { reason }) } else { None }
    }

    /// What has written a key of a backup. An old ping or record must overwrite no key, because that could hide a
    /// failure. All keys of a push or an import count as a user's.
    pub(super) fn restored_origin(self, wanted: &Wanted<'_>) -> Origin {
        if !matches!(self.task, Task::Restore { .. }) {
            return Origin::User;
        }
        Origin::of_value(wanted.key, wanted.ttl.is_some(), wanted.value)
    }
}

/// Skips each change that a held lock guards. For a free lock, notes in the step that it must stay free.
fn respect_locks(
    client: &mut Client,
    plan: &mut Plan<'_>,
    is_listed: impl Fn(&str) -> bool,
) -> Result<(), Failure> {
    // A lock that the plan itself creates would fail the conditions of later batches.
    let created_locks = plan.changes().filter(|step| lock_reason(&step.key).is_some());
    let created_locks: BTreeSet<String> = created_locks.map(|step| step.key.to_string()).collect();
    let mut outside_states = BTreeMap::new();

    for step in &mut plan.steps {
        if !step.decision.is_change() {
            continue;
        }
        let Some(lock) = guarding_lock(&step.key) else { continue };
        let state = if plan.existing.keys.contains_key(&lock) {
            LockState::Held
        } else if is_listed(&lock) {
            LockState::Free
        } else if let Some(state) = outside_states.get(&lock) {
            *state
        } else {
            let state = lock_state(client, &lock)?;
            outside_states.insert(lock.clone(), state);
            state
        };
        match state {
            LockState::Held => step.decision = Decision::Skip(Skip::Guarded { lock }),
            LockState::Free if !created_locks.contains(&lock) => step.lock = Some(lock),
            LockState::Free => {}
            LockState::Hidden => plan.hidden_lock = Some(lock),
        }
    }
    Ok(())
}
