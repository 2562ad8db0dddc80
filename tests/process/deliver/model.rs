//! A model of `keva push` and `keva pull`, from the manual. A directory and a prefix change at random, and the model says
//! which keys and files exist after each command.

use std::collections::BTreeMap;
use std::fs;
use std::mem::discriminant;
use std::os::unix::fs::symlink;
use std::path::Path;

use keva::common::secrets::Secret;
use proptest::prelude::*;
use proptest::sample::{Index, select, subsequence};
use proptest::test_runner::RngSeed;

use super::{change, start};
use crate::program::{outcome, read, write};
use support::caller::Caller;

const GIT: &str = ".git";
const LOST_AND_FOUND: &str = "lost+found";
const SECRET: &str = "keva.secret";
/// The forms of `--exclude`: a name or a path, with or without a wildcard.
const PATTERNS: [&str; 7] = ["*.key", "old", "tls", "old/", "tls/old", "tls/*.key", "old/tls"];
/// A file outside the directory, to which links lead. No command may change it.
const OUTSIDE: &str = "outside/old";
/// The options of a pull that must be rolled back. It runs before each other pull, and after it, when often only
/// deletions remain.
const REJECTED_PULL: [&str; 2] = ["--delete", "--validate=false"];

#[derive(Clone, PartialEq, Debug)]
enum Entry {
    File(String),
    LinkToFile,
    LinkToFolder,
}

#[derive(Clone, Debug)]
enum Step {
    Create(String, Entry),
    Remove(Index),
    PutKey(String, String),
    DeleteKey(Index),
    Push { options: Vec<&'static str>, excluded: Vec<&'static str> },
    Pull { options: Vec<&'static str> },
}

fn path() -> impl Strategy<Value = String> {
    let folders = prop::collection::vec(select(&["tls", "tls", "old", "old", LOST_AND_FOUND][..]), 0..=2);
    let name = select(&["a", "a", "b.key", "b.key", "old", ".git", ".git/config"][..]);
    (folders, name).prop_map(|(folders, name)| [&folders[..], &[name]].concat().join("/"))
}

/// Gives the option in this share of the commands.
fn option(name: &'static str, share: f64) -> impl Strategy<Value = Option<&'static str>> {
    prop::option::weighted(share, Just(name))
}

fn step() -> impl Strategy<Value = Step> {
    let content = || select(&["1", "2"][..]).prop_map(String::from);
    let entry = prop_oneof![30 => content().prop_map(Entry::File), 2 => Just(Entry::LinkToFile), 1 => Just(Entry::LinkToFolder)];
    let secret = Entry::File(Secret::random().to_text());
    let push = [option("--delete", 0.7), option("--dry-run", 0.1), option("--follow-links", 0.6)];
    let trial =
        prop::option::weighted(0.4, select(&["--dry-run", "--validate=true", "--validate=false"][..]));
    let pull = (option("--delete", 0.7), option("--allow-empty", 0.5), trial);
    prop_oneof![
        40 => (path(), entry).prop_map(|(path, entry)| Step::Create(path, entry)),
        1 => Just(Step::Create(format!("tls/{SECRET}"), secret)),
        10 => any::<Index>().prop_map(Step::Remove),
        // One key with .git would stop all pulls, so few have it.
        20 => (path(), content(), prop::bool::weighted(0.1))
            .prop_map(|(path, value, keeps_git)| Step::PutKey(if keeps_git { path } else { path.replace(GIT, "tls") }, value)),
        5 => any::<Index>().prop_map(Step::DeleteKey),
        12 => (push, subsequence(&PATTERNS[..], 0..=2))
            .prop_map(|(options, excluded)| Step::Push { options: options.into_iter().flatten().collect(), excluded }),
        12 => pull.prop_map(|options| Step::Pull { options: <[_; 3]>::from(options).into_iter().flatten().collect() }),
    ]
}

fn is_below(path: &str, folder: &str) -> bool {
    path.starts_with(&format!("{folder}/"))
}

/// Whether a file system cannot have both paths as files.
fn collide(one: &str, other: &str) -> bool {
    is_below(one, other) || is_below(other, one)
}

fn has_collision(keys: &BTreeMap<String, String>) -> bool {
    keys.keys().any(|key| keys.keys().any(|other| is_below(key, other)))
}

fn is_in_git(path: &str) -> bool {
    path.split('/').any(|name| name == GIT)
}

/// A name matches at any depth, and a path from the top. Both take all that is below a folder.
fn is_excluded(path: &str, pattern: &str) -> bool {
    let pattern = pattern.trim_end_matches('/');
    let fits = |(name, part): (&str, &str)| {
        name == part || part.strip_prefix('*').is_some_and(|end| name.ends_with(end))
    };
    if !pattern.contains('/') {
        return path.split('/').any(|name| fits((name, pattern)));
    }
    path.split('/').count() >= pattern.split('/').count() && path.split('/').zip(pattern.split('/')).all(fits)
}

/// The files of the directory, and the keys of the prefix, both by their relative paths.
#[derive(Clone, PartialEq, Default, Debug)]
struct Model {
    files: BTreeMap<String, Entry>,
    keys: BTreeMap<String, String>,
}

impl Model {
    /// The keys and files that `after` lacks. A link that becomes a file is deleted too.
    fn deleted_in(&self, after: &Model) -> Vec<String> {
        let keys = self.keys.keys().filter(|key| !after.keys.contains_key(*key));
        let mut deleted: Vec<String> = keys.map(|key| format!("p/{key}")).collect();
        for (path, entry) in &self.files {
            if after.files.get(path).map(discriminant) != Some(discriminant(entry)) {
                deleted.push(path.clone());
            }
        }
        deleted
    }

    /// The model after a push. `None` if the push must fail, and change nothing.
    fn after_push(&self, options: &[&str], excluded: &[&str]) -> Option<Model> {
        let is_kept = |path: &str| excluded.iter().any(|pattern| is_excluded(path, pattern));
        let mut pushed = BTreeMap::new();
        for (path, entry) in &self.files {
            if is_in_git(path) || is_kept(path) || path.ends_with(SECRET) {
                continue;
            }
            match entry {
                Entry::File(content) => pushed.insert(path.clone(), content.clone()),
                Entry::LinkToFile if options.contains(&"--follow-links") => {
                    pushed.insert(path.clone(), OUTSIDE.to_owned())
                }
                Entry::LinkToFile | Entry::LinkToFolder => return None,
            };
        }
        if pushed.is_empty() {
            return None;
        }

        let mut after = self.clone();
        after.keys.retain(|key, _| is_kept(key) || !options.contains(&"--delete"));
        let is_all_new = pushed.keys().all(|path| !self.keys.contains_key(path));
        let loses_folder = self.keys.keys().filter(|key| !after.keys.contains_key(*key)).any(|key| {
            key.rsplit_once('/').is_some_and(|(folder, _)| !pushed.keys().any(|path| is_below(path, folder)))
        });
        after.keys.extend(pushed);
        if has_collision(&after.keys) || (is_all_new && loses_folder) { None } else { Some(after) }
    }

    /// The model after a pull. `None` if the pull must fail, and change nothing.
    fn after_pull(&self, options: &[&str]) -> Option<Model> {
        let may_be_empty = options.contains(&"--allow-empty");
        if (self.keys.is_empty() && !may_be_empty)
            || has_collision(&self.keys)
            || self.keys.keys().any(|key| is_in_git(key))
        {
            return None;
        }

        let mut after = self.clone();
        if options.contains(&"--delete") {
            if self.files.keys().any(|path| path.ends_with(SECRET)) {
                return None;
            }
            after.files.retain(|path, _| is_in_git(path) || is_below(path, LOST_AND_FOUND));
        }
        for (key, value) in &self.keys {
            let is_link = after.files.get(key).is_some_and(|entry| !matches!(entry, Entry::File(_)));
            if is_link || after.files.keys().any(|path| collide(path, key)) {
                return None;
            }
            after.files.insert(key.clone(), Entry::File(value.clone()));
        }
        if self.is_one_level_too_high(&after) {
            return None;
        }
        if after != *self && options.contains(&"--validate=false") { None } else { Some(after) }
    }

    /// Whether a first pull, as each one here is, finds none of its files, and would delete a whole folder.
    fn is_one_level_too_high(&self, after: &Model) -> bool {
        let is_all_new = self.keys.keys().all(|key| !matches!(self.files.get(key), Some(Entry::File(_))));
        let is_lost = |folder: &str| !after.files.keys().any(|path| path == folder || collide(path, folder));
        let mut folders = self.files.keys().filter_map(|path| Some(path.rsplit_once('/')?.0));
        is_all_new && folders.any(is_lost)
    }
}

/// Makes the directory have exactly these entries, and no empty folder.
fn write_tree(caller: &Caller, files: &BTreeMap<String, Entry>) {
    let root = caller.directory.join("tree");
    fs::remove_dir_all(&root).expect("it exists");
    fs::create_dir(&root).expect("there is space");
    for (name, entry) in files {
        let path = root.join(name);
        fs::create_dir_all(path.parent().expect("a file has one")).expect("there is space");
        match entry {
            Entry::File(content) => write(path, content),
            Entry::LinkToFile => symlink(caller.directory.join(OUTSIDE), path).expect("a link"),
            Entry::LinkToFolder => symlink(caller.directory.join("outside"), path).expect("a link"),
        }
    }
}

fn read_tree(folder: &Path, prefix: &str, files: &mut BTreeMap<String, Entry>) {
    for entry in fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        let name = format!("{prefix}{}", path.file_name().expect("a name").display());
        if path.is_symlink() {
            files.insert(name, if path.is_dir() { Entry::LinkToFolder } else { Entry::LinkToFile });
        } else if path.is_dir() {
            read_tree(&path, &format!("{name}/"), files);
        } else {
            files.insert(name, Entry::File(read(path)));
        }
    }
}

/// What exists now. It also checks that nothing has changed beside the directory and the prefix.
fn observe(caller: &Caller) -> Model {
    let mut seen = Model::default();
    read_tree(&caller.directory.join("tree"), "", &mut seen.files);
    let listing: serde_json::Value =
        serde_json::from_str(&caller.ask("GET", "/v1/storage/keys?prefix=p/&values", "").1).expect("JSON");
    for item in listing["keys"].as_array().expect("a list") {
        let [key, value] = ["key", "value"].map(|field| item[field].as_str().expect("text"));
        seen.keys.insert(key["p/".len()..].to_owned(), value.to_owned());
    }

    let mut outside = BTreeMap::new();
    read_tree(&caller.directory.join("outside"), "outside/", &mut outside);
    assert_eq!(outside, [(OUTSIDE.to_owned(), Entry::File(OUTSIDE.to_owned()))].into());
    assert_eq!(caller.ask("GET", "/v1/storage/key/px", "").1, "neighbour");
    seen
}

/// Runs a command on what `model` describes, and compares the result with `expected`.
fn check(caller: &Caller, model: &mut Model, words: &[&str], expected: Option<Model>) {
    write_tree(caller, &model.files);
    caller.ask("DELETE", "/v1/storage/keys?prefix=p/", "");
    let keys = Vec::from_iter(model.keys.iter().map(|(key, value)| (format!("p/{key}"), value)));
    let mut pairs = Vec::from_iter(keys.iter().map(|(key, value)| (key.as_str(), Some(value.as_str()))));
    pairs.push(("px", Some("neighbour")));
    change(caller, &pairs);

    let (code, output, errors) = outcome(&mut caller.keva(words));
    assert_eq!(code == 0, expected.is_some(), "{words:?} on {model:?}: {output}{errors}");
    let before = model.clone();
    if let Some(after) = &expected {
        let deleted =
            output.lines().filter_map(|line| line.strip_prefix("deleted").or(line.strip_prefix("to delete")));
        let mut named: Vec<&str> = deleted.map(|name| name.trim_matches([' ', '"'])).collect();
        named.sort_unstable();
        assert_eq!(named, before.deleted_in(after), "{words:?} on {before:?}");
    }
    if let Some(after) = expected.filter(|_| !words.contains(&"--dry-run")) {
        *model = after;
    }
    assert_eq!(observe(caller), *model, "{words:?} on {before:?}: {output}{errors}");
}

fn remove_at<T>(map: &mut BTreeMap<String, T>, index: Index) {
    if !map.is_empty() {
        let name = map.keys().nth(index.index(map.len())).expect("it is in range").clone();
        map.remove(&name);
    }
}

fn run(caller: &Caller, steps: Vec<Step>) {
    let mut model = Model::default();
    for step in steps {
        match step {
            Step::Create(path, entry) => {
                model.files.retain(|other, _| !collide(other, &path));
                model.files.insert(path, entry);
            }
            Step::Remove(index) => remove_at(&mut model.files, index),
            Step::PutKey(key, value) => drop(model.keys.insert(key, value)),
            Step::DeleteKey(index) => remove_at(&mut model.keys, index),
            Step::Push { options, excluded } => {
                let mut words = [&["push", "tree", "p/"], &options[..]].concat();
                words.extend(excluded.iter().flat_map(|pattern| ["--exclude", pattern]));
                let expected = model.after_push(&options, &excluded);
                check(caller, &mut model, &words, expected);
            }
            Step::Pull { options } => {
                for options in [&REJECTED_PULL[..], &options, &REJECTED_PULL] {
                    let expected = model.after_pull(options);
                    check(caller, &mut model, &[&["pull", "p/", "tree"], options].concat(), expected);
                }
            }
        }
    }
}

#[test]
fn push_and_pull_leave_the_keys_and_files_that_the_manual_says() {
    let (_cluster, caller) = start();
    for folder in ["tree", "outside"] {
        fs::create_dir(caller.directory.join(folder)).expect("there is space");
    }
    write(caller.directory.join(OUTSIDE), OUTSIDE);

    let config = ProptestConfig {
        cases: 40,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    proptest!(config, |(steps in prop::collection::vec(step(), 10..40))| run(&caller, steps));
}
