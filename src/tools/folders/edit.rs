//! `keva edit FOLDER/`: edits the keys of a folder as one YAML text.

use std::collections::BTreeMap;

use crate::client::Client;
use crate::client::folder::{Folder, StoredKey};
use crate::common::util::shell::shell_word;
use crate::common::util::text::decode;
use crate::tools::bulk::commit::commit;
use crate::tools::bulk::existing::{Reach, Wanted};
use crate::tools::bulk::in_use::{Folders, InUse, Skip};
use crate::tools::bulk::marks::checksum;
use crate::tools::bulk::plan::{Decision, Plan, Planner};
use crate::tools::bulk::report::Report;
use crate::tools::bulk::task::{Mode, Task};
use crate::tools::failure::Failure;
use crate::tools::folders::yaml_text::append_pair;
use crate::tools::import::keys::check_limits;
use crate::tools::import::yaml;
use crate::tools::keys::editor::Draft;
use crate::tools::process::signals::Signals;
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::{NameList, quoted};

/// The edit of one folder.
struct FolderEdit<'a> {
    folder: &'a str,
    revision: u64,
    /// The keys that the text shows.
    shown: BTreeMap<&'a str, &'a StoredKey>,
    /// The other keys. They stay as they are.
    hidden: BTreeMap<&'a str, &'a StoredKey>,
}

/// Opens a folder in the editor, and writes the changes unless another client has changed it meanwhile.
pub(crate) fn edit_folder(
    mut client: Client,
    folder: &str,
    allows_empty: bool,
    signals: &Signals,
) -> Result<(), Failure> {
    let found = client.call().read_folder(folder)?;
    client.disconnect();
    let edit = FolderEdit::new(folder, &found);
    let text = edit.text();

    let draft = Draft::new(&format!("{}.yaml", folder.trim_end_matches('/')));
    let result = draft.edit(text.as_bytes(), signals).and_then(|edited| {
        if edited == text.as_bytes() {
            warn("the text is unchanged, so nothing was written");
            return Ok(());
        }
        edit.save(&mut client, &edit.parse(&edited, allows_empty)?, &draft)
    });
    let advice = format!("; edit {} again, and take your changes from there", shell_word(folder));
    draft.conclude(result, &advice)
}

impl<'a> FolderEdit<'a> {
    fn new(folder: &'a str, found: &'a Folder) -> FolderEdit<'a> {
        let (shown, hidden) =
            found.keys.iter().map(|stored| (stored.key.as_str(), stored)).partition(|(key, stored)| {
                let is_text = !stored.value.contains(&0) && str::from_utf8(&stored.value).is_ok();
                is_text && stored.ttl.is_none() && *key != folder && stored.is_setting()
            });
        FolderEdit { folder, revision: found.revision, shown, hidden }
    }

    fn text(&self) -> String {
        let mut text = format!(
            "# The keys of {} at revision {}. Delete a line to delete its key.\n",
            quoted(self.folder),
            self.revision
        );
        let mut hidden = NameList::default();
        for key in self.hidden.keys() {
            hidden.add(key);
        }
        if let Some(keys) = hidden.describe("key") {
            text += &format!("# Binary or expiring, and so left as they are: {keys}\n");
        }
        for (key, stored) in &self.shown {
            append_pair(&key[self.folder.len()..], &String::from_utf8_lossy(&stored.value), &mut text);
        }
        text
    }

    /// The keys and values of the edited text.
    fn parse(&self, edited: &[u8], allows_empty: bool) -> Result<BTreeMap<String, Vec<u8>>, Failure> {
        let refusal = |problem: String| Failure::usage(format!("nothing was written: {problem}"));
        let text =
            decode(edited).map_err(|error| refusal(format!("line {}: {}", error.line, error.defect)))?;
        let mut values = BTreeMap::new();
        for entry in yaml::read(&text).map_err(refusal)? {
            let key = format!("{}{}", self.folder, entry.key);
            check_limits(&key, &entry).map_err(refusal)?;
            if entry.key.is_empty() {
                return Err(refusal(String::from("a name is empty")));
            }
            if entry.is_null() {
                return Err(refusal(format!(
                    "{} has no value; put quotes around one that begins with # or &, and write \"\" for an empty one",
                    quoted(&entry.key)
                )));
            }
            if self.hidden.contains_key(key.as_str()) {
                return Err(refusal(format!(
                    "{} is binary or expiring; change it with keva put",
                    quoted(&key)
                )));
            }
            if values.contains_key(&key) {
                return Err(refusal(format!("the name {} occurs twice; delete one", quoted(&entry.key))));
            }
            values.insert(key, entry.value);
        }
        if values.is_empty() && !self.shown.is_empty() && !allows_empty {
            return Err(refusal(String::from("the text has no keys; to delete all, use --allow-empty")));
        }
        Ok(values)
    }

    fn save(
        &self,
        client: &mut Client,
        values: &BTreeMap<String, Vec<u8>>,
        draft: &Draft,
    ) -> Result<(), Failure> {
        let mut wanted = Vec::with_capacity(values.len());
        for (key, value) in values {
            let content_type = self.shown.get(key.as_str()).and_then(|old| old.content_type.as_deref());
            wanted.push(Wanted { key, value, content_type, ttl: None });
        }
        let was_shown = |key: &str| self.shown.contains_key(key);
        // A member of a tool such as Patroni has a key with a time to live, which may be beside the folder.
        let in_use = InUse::within(client, self.folder, &Folders::All)?;
        let planner =
            Planner { task: Task::Edit, mode: Mode::Write, prefix: self.folder, in_use: Some(&in_use) };
        let reach = Reach::FolderWithDeletion(&was_shown);
        let committed =
            commit(client, planner, &wanted, reach, checksum(&wanted), |_, plan| self.check(plan))?;

        if committed.is_complete() {
            draft.discard();
        }
        Report::of(client, committed, planner)?.conclude()
    }

    /// Refuses a plan unless the folder is as the text has shown it, and each change can be written.
    fn check(&self, plan: &Plan<'_>) -> Result<(), Failure> {
        let refusal = |problem: String| Err(Failure::no(format!("nothing was written: {problem}")));
        if plan.has_marks()
            && let Some(unfinished) = &plan.unfinished
        {
            return refusal(unfinished.clone());
        }
        if let Some(key) = self.first_conflict(plan) {
            return refusal(format!("another client has changed {} meanwhile", quoted(key)));
        }
        let skipped = plan.steps.iter().find_map(|step| match &step.decision {
            Decision::Skip(reason) => Some::<(&str, &Skip)>((&step.key, reason)),
            _ => None,
        });
        match skipped {
            Some((key, reason)) => refusal(format!("{} cannot be changed: {reason}", quoted(key))),
            None => Ok(()),
        }
    }

    /// A shown key that has changed or is gone, or a new key that the text would have shown or would overwrite.
    fn first_conflict<'p>(&'p self, plan: &'p Plan<'_>) -> Option<&'p str> {
        let existing = &plan.existing.keys;
        for (key, stored) in &self.shown {
            if existing.get(*key).is_none_or(|now| now.revision != stored.revision) {
                return Some(key);
            }
        }
        let is_known = |key: &str| self.shown.contains_key(key) || self.hidden.contains_key(key);
        let written = plan.steps.iter().map(|step| &*step.key).filter(|key| existing.contains_key(*key));
        let permanent = existing.iter().filter(|(_, now)| !now.has_ttl).map(|(key, _)| key.as_str());
        written.chain(permanent).find(|key| !is_known(key))
    }
}
