//! `keva push` and `keva pull`.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{XattrFlags, setxattr};
use rustix::process::Signal;

use super::{change, expect_warning, set, sorted_names, start, start_at, wait_text};
use crate::program::{make_pipe, outcome, read, write};
use crate::used::{Age, test_on_both_ages};
use support::caller::Caller;
use support::cluster::{Cluster, report, wait_until};

type Files = BTreeMap<PathBuf, Vec<u8>>;

fn create(caller: &Caller, path: impl AsRef<Path>, content: impl AsRef<[u8]>) {
    let path = caller.directory.join(path);
    fs::create_dir_all(path.parent().expect("a file has one")).expect("there is space");
    write(path, content);
}

/// All files below a directory of the caller.
fn files(caller: &Caller, name: &str) -> Files {
    let root = caller.directory.join(name);
    let mut files = Files::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(root.join(&folder)).expect("a folder") {
            let path = folder.join(entry.expect("an entry").file_name());
            if root.join(&path).is_dir() {
                folders.push(path);
            } else {
                files.insert(path.clone(), fs::read(root.join(path)).expect("a file"));
            }
        }
    }
    files
}

/// Runs a command that must succeed. Returns the last line of its output, and its warnings.
#[track_caller]
fn summary(caller: &Caller, words: &[&str]) -> (String, String) {
    let (code, output, errors) = outcome(&mut caller.keva(words));
    assert_eq!(code, 0, "{errors}");
    (output.lines().last().expect("a summary").to_owned(), errors)
}

fn revision(cluster: &Cluster) -> u64 {
    let answer = cluster.client(0).ask("GET", "/v1/storage/keys?count", &[], b"");
    answer.revision().expect("a read has one")
}

fn a_thousand_files_make_the_way_there_and_back(age: Age) {
    let (cluster, caller) = start_at(age);
    let mut random = fastrand::Rng::with_seed(1);
    let odd_names =
        ["-n", "a b", "$(touch ran)", "'\"", "line\nend", "..a", "...", "%2F?#", "ä/😀", "\\", ".hidden"];
    for number in 0..1_000 {
        let length = [0, 1, 20, 300][number % 4] + if number % 250 == 1 { 300_000 } else { 0 };
        let content = Vec::from_iter((0..length).map(|_| random.u8(..)));
        create(&caller, format!("in/{}/{}", number / 11, odd_names[number % 11]), content);
    }
    create(&caller, "in/text", "\r\n\"$(touch ran)\"\n");
    // As JSON, it would be too long for a transaction.
    create(&caller, "in/zeros", vec![0; 1 << 20]);
    let originals = files(&caller, "in");

    let (pushed, warning) = summary(&caller, &["push", "in", "site"]);
    assert_eq!(pushed, format!("1002 keys: 1002 created; revision {}", revision(&cluster)));
    assert!(warning.contains("the push took several revisions"), "{warning}");
    let before = revision(&cluster);
    caller.check(&["push", "in", "site/", "--delete"], 0, "1002 keys: 1002 unchanged\n", "");
    assert_eq!(revision(&cluster), before);

    let pull = caller.start(&["pull", "site/", "out"]);
    wait_until("the pull to write files", || {
        caller.directory.join("out/.keva-pull-0/-n").exists() || caller.directory.join("out/0").exists()
    });
    pull.send(Signal::KILL);
    pull.end();
    for (path, content) in files(&caller, "out") {
        if !path.to_string_lossy().starts_with(".keva-pull-") {
            assert!(originals[&path] == content, "{path:?}");
        } else if cfg!(not(posix_back_end)) {
            // Only Linux can write a temporary file before it has a name.
            assert!(originals.values().any(|whole| *whole == content), "{path:?}");
        }
    }

    summary(&caller, &["pull", "site/", "out"]);
    assert!(files(&caller, "out") == originals);
    caller.check(&["pull", "site/", "out", "--delete"], 0, "1002 files: 1002 unchanged\n", "");
    assert!(!caller.directory.join("ran").exists());
}

fn a_push_is_one_revision_with_only_the_differences(age: Age) {
    let (cluster, caller) = start_at(age);
    change(
        &caller,
        &[("p/same", Some("1")), ("p/other", Some("1")), ("p/old", Some("1")), ("px", Some("1"))],
    );
    for (name, content) in [("same", "1"), ("other", "2"), (".git/config", "1")] {
        create(&caller, format!("in/{name}"), content);
    }
    // More than a batch, and less than a transaction.
    create(&caller, "in/sub/new", "x".repeat(900_000));

    let before = revision(&cluster);
    let planned = "to change  p/other\nto create  p/sub/new\n3 keys: 1 to create, 1 to change, 1 unchanged\n";
    caller.check(&["push", "in", "p", "--dry-run"], 0, planned, "");
    assert_eq!(revision(&cluster), before);

    let after = before + 1;
    let lines = "changed  p/other\ncreated  p/sub/new\ndeleted  p/old\n";
    let done = format!("{lines}4 keys: 1 created, 1 changed, 1 deleted, 1 unchanged; revision {after}\n");
    caller.check(&["push", "in", "p", "--delete"], 0, &done, "");
    caller.check(&["keys", "p"], 0, "p/other\np/same\np/sub/new\npx\n", "");
    caller.check(&["keys", "--count"], 0, &format!("{}\n", 4 + age.keys()), "");
    caller.check(&["get", "p/same", "--revision"], 0, &format!("{before}\n"), "");

    summary(&caller, &["undo", "--rev", &after.to_string()]);
    caller.check(&["keys", "p/"], 0, "p/old\np/other\np/same\n", "");
}

fn a_push_that_is_refused_changes_nothing(age: Age) {
    let (cluster, caller) = start_at(age);
    set(&caller, "p/folder/key", "1");
    let before = revision(&cluster);
    let refused =
        |directory: &str, cause: &str| caller.check(&["push", directory, "p/", "--delete"], 1, "", cause);

    caller.check(&["push", "missing", "p/", "--delete"], 2, "", "cannot read the directory missing");
    create(&caller, "empty/.git/config", "1");
    refused("empty", "empty has no files");

    for name in ["link", "name", "large", "clash"] {
        create(&caller, format!("{name}/a"), "1");
    }
    symlink("/etc/passwd", caller.directory.join("link/b")).expect("a link");
    refused("link", "link/b is a symbolic link");
    create(&caller, OsStr::from_bytes(b"name/\xff"), "1");
    refused("name", "is not UTF-8");
    create(&caller, "clash/folder", "1");
    caller.check(&["push", "clash", "p/"], 1, "", "the key p/folder is also the folder of p/folder/key");

    assert_eq!(revision(&cluster), before);

    // This push exceeds a transaction, so it writes and deletes its mark.
    create(&caller, "large/b", vec![b'x'; (1 << 20) + 1]);
    let (code, _, errors) = outcome(&mut caller.keva(&["push", "large", "p/", "--delete", "--force"]));
    assert!(code == 1 && errors.contains("the value of p/b is too large; raise max_value_size"), "{errors}");
    caller.check(&["ls", "p/"], 0, "p/folder/key\n", "");
}

fn a_pull_changes_only_what_differs(age: Age) {
    let (_cluster, caller) = start_at(age);
    change(
        &caller,
        &[("p/same", Some("1")), ("p/secret", Some("1")), ("p/a/b", Some("")), ("p/a/", Some(""))],
    );
    let planned = "to create  a/b\nto create  same\nto create  secret\n3 files: 3 to create\n";
    caller.check(&["pull", "p/", "out", "--dry-run"], 0, planned, "");
    let out = caller.directory.join("out");
    assert!(!out.exists());

    for (name, content) in [("same", "1"), ("secret", "12"), ("old/x/y", "1"), (".git/config", "1")] {
        create(&caller, format!("out/{name}"), content);
    }
    fs::set_permissions(out.join("secret"), Permissions::from_mode(0o640)).expect("it is ours");
    let inode = out.join("same").metadata().expect("it exists").ino();
    let done = "created  a/b\nchanged  secret\n3 files: 1 created, 1 changed, 1 unchanged\n";
    caller.check(&["pull", "p/", "out"], 0, done, "");
    assert_eq!(out.join("same").metadata().expect("it exists").ino(), inode);
    assert_eq!(out.join("secret").metadata().expect("it exists").mode() & 0o777, 0o640);
    assert_eq!(read(out.join("secret")), "1");

    // A folder becomes a file, and a file a folder.
    change(&caller, &[("p/a/b", None), ("p/a", Some("2")), ("p/same", None), ("p/same/c", Some("3"))]);
    caller.check(&["pull", "p/", "out"], 1, "", "the key p/a needs a file at out/a, which is a folder");
    let (line, _) = summary(&caller, &["pull", "p/", "out", "--delete"]);
    assert_eq!(line, "6 files: 2 created, 3 deleted, 1 unchanged");
    let names = Vec::from_iter(files(&caller, "out").into_keys());
    assert_eq!(names, [".git/config", "a", "same/c", "secret"].map(PathBuf::from));
    assert!(!out.join("old").exists());

    create(&caller, "out/same/.keva-pull", "left by a pull that was killed");
    caller.check(&["pull", "p/", "out"], 0, "3 files: 3 unchanged\n", "");
    assert!(!out.join("same/.keva-pull").exists());
}

#[test]
fn files_of_the_user_stay_in_the_folder_for_trials() {
    let (_cluster, caller) = start();
    let own_files =
        ["007", "20260101/notes", "new-idea", "notes"].map(|name| format!(".keva-pull-old/{name}"));
    for name in &own_files {
        create(&caller, format!("out/{name}"), "mine");
    }
    for (option, code, kept) in [
        ("--delete", 0, "--delete"),
        ("--validate=false", 1, "--delete"),
        ("--validate=true", 0, "--validate=true"),
    ] {
        change(&caller, &[("p/a", Some(option))]);
        assert_eq!(caller.start(&["pull", "p/", "out", option]).end().0, Some(code), "{option}");
        assert_eq!(read(caller.directory.join("out/a")), kept);
        let names = Vec::from_iter(files(&caller, "out").into_keys());
        assert_eq!(names[..names.len() - 1], own_files.clone().map(PathBuf::from), "{option}");
    }
    let folder = caller.directory.join("out/.keva-pull-old");
    assert_eq!(folder.metadata().expect("it exists").mode() & 0o777, 0o700, "old files may have secrets");
}

#[test]
fn a_pull_that_fails_leaves_the_old_files() {
    let (_cluster, caller) = start();
    for name in ["large", "module/.git/config", "module/work.c"] {
        create(&caller, format!("out/{name}"), "old");
    }
    let before = files(&caller, "out");

    set(&caller, "git/module", "new");
    caller.check(&["pull", "git/", "out", "--delete"], 1, "", "it holds .git");

    // As on a disk that fills up in the middle of the file.
    set(&caller, "full/large", &"x".repeat(100_000));
    let limited = ["env", "git/", "--", "sh", "-c", "ulimit -f 20; exec keva pull full/ out"];
    caller.check(&limited, 1, "", "cannot write out/large");
    assert_eq!(files(&caller, "out"), before);
}

#[test]
fn a_pull_that_has_waited_writes_the_latest_keys() {
    let (_cluster, caller) = start();
    create(&caller, "out/a", "");
    set(&caller, "p/a", "old");
    let other_pull = File::open(caller.directory.join("out")).expect("it exists");
    other_pull.lock().expect("it is free");

    let mut pull = caller.start(&["pull", "p/", "out"]);
    expect_warning(&mut pull, "waiting for another process");
    set(&caller, "p/a", "new");
    other_pull.unlock().expect("it is locked");
    assert_eq!(pull.end().0, Some(0));
    assert_eq!(read(caller.directory.join("out/a")), "new");
}

fn no_key_writes_outside_the_directory(age: Age) {
    let (_cluster, caller) = start_at(age);
    create(&caller, "outside/file", "old");
    create(&caller, "out/mine", "old");
    let before = files(&caller, ".");
    let absolute = format!("absolute/{}/outside/file", caller.directory.display());
    set(&caller, "both/a", "new");
    for (key, cause) in [
        ("up/../outside/file", "it has the part \"..\""),
        (&absolute, "two in a row"),
        ("git/.git/hooks/post-merge", "keva never writes .git"),
        ("both/a/b", "the key both/a is also the folder of both/a/b"),
    ] {
        let (prefix, _) = key.split_once('/').expect("it has one");
        change(&caller, &[(key, Some("new")), (&format!("{prefix}/0"), Some("new"))]);
        caller.check(&["pull", prefix, "out", "--delete"], 1, "", cause);
    }
    caller.check(&["pull", "mistyped/", "out", "--delete"], 1, "", "no key begins with mistyped/");
    caller.check(&["pull", "mistyped/", "new", "--watch"], 1, "", "no key begins with mistyped/");
    assert_eq!(files(&caller, "."), before);

    symlink("../outside", caller.directory.join("out/folder")).expect("a link");
    set(&caller, "link/folder/file", "new");
    caller.check(&["pull", "link", "out"], 1, "", "which is a symbolic link");
}

#[test]
fn a_directory_stays_current() {
    let (_cluster, caller) = start();
    change(&caller, &[("p/a", Some("1\n")), ("p/b", Some("1\n"))]);
    // The command runs even if the first pull finds nothing to do.
    summary(&caller, &["pull", "p/", "out"]);
    let words =
        ["pull", "p/", "out", "--watch", "--settle", "0s", "--", "sh", "-c", "echo $(cat out/*) >> runs"];
    let mut pull = caller.start(&words);
    wait_text(&caller, "runs", "1 1\n");

    change(&caller, &[("p/a", Some("2\n")), ("p/b", Some("2\n"))]);
    wait_text(&caller, "runs", "1 1\n2 2\n");

    change(&caller, &[("p/a", None), ("p/b", None)]);
    expect_warning(&mut pull, "still trying: no key begins with p/");

    // An obstacle that goes away without a change of the keys, as a full disk does.
    let obstacle = caller.directory.join("out/c");
    fs::create_dir(&obstacle).expect("there is space");
    set(&caller, "p/c", "3\n");
    expect_warning(&mut pull, "which is a folder");
    fs::remove_dir(obstacle).expect("it is empty");
    wait_text(&caller, "runs", "1 1\n2 2\n2 2 3\n");
}

/// Runs a script for which `/srv` is the caller's folder `srv`. Returns its exit code and its messages, or `None` if the
/// machine allows no such mount.
fn run_with_own_srv(caller: &Caller, script: &str) -> Option<(i32, String)> {
    let script = format!("mount --bind srv /srv && keva --version >/dev/null || exit 77; {script}");
    let mut command =
        caller.command(Path::new("unshare"), &["--map-root-user", "--mount", "sh", "-c", &script]);
    let (code, _, errors) = outcome(&mut command);
    if code == 77 || errors.starts_with("unshare:") {
        report(&format!("SKIPPED: a pull into a system directory, in a mount namespace: {errors}"));
        return None;
    }
    Some((code, errors))
}

#[test]
#[cfg_attr(posix_back_end, ignore = "the system directories are those of Linux")]
fn a_pull_does_not_empty_a_system_directory() {
    let (_cluster, caller) = start();
    set(&caller, "app/a", "1");
    create(&caller, "srv/www/index.html", "mine");
    let before = files(&caller, "srv");

    let Some((code, errors)) = run_with_own_srv(&caller, "keva pull app/ /srv --delete") else { return };
    assert!(code == 2 && errors.contains("which is a system directory"), "{errors}");
    assert_eq!(files(&caller, "srv"), before);
}

#[test]
#[cfg_attr(posix_back_end, ignore = "the system directories are those of Linux")]
fn a_system_directory_follows_only_the_prefix_that_has_filled_it() {
    let (_cluster, caller) = start();
    change(&caller, &[("app/a", Some("1")), ("app/b", Some("2")), ("other/c", Some("3"))]);
    fs::create_dir(caller.directory.join("srv")).expect("the name is free");
    if setxattr(&caller.directory, "user.test", &[], XattrFlags::empty()).is_err() {
        return report("SKIPPED: a mirror in a system directory, which needs extended attributes");
    }

    let script = "keva pull app/ /srv --delete && keva rm app/b && keva pull app/ /srv --delete";
    let Some((code, errors)) = run_with_own_srv(&caller, script) else { return };
    assert_eq!(code, 0, "{errors}");
    let (code, errors) = run_with_own_srv(&caller, "keva pull other/ /srv --delete").expect("it has worked");
    assert_eq!(code, 2, "{errors}");
    assert_eq!(sorted_names(&caller, "srv"), ["a"]);
}

#[test]
fn the_old_files_of_another_user_are_not_put_back() {
    let (_cluster, caller) = start();
    set(&caller, "app/a", "new");
    create(&caller, "out/a", "mine");
    create(&caller, "out/.keva-pull-old/list", "");
    if chown(caller.directory.join("out/.keva-pull-old"), Some(65534), None).is_err() {
        return report("SKIPPED: the old files of another user, which needs root");
    }
    caller.check(&["pull", "app/", "out"], 1, "", "it belongs to another user");
    assert_eq!(read(caller.directory.join("out/a")), "mine");
}

#[test]
fn a_file_that_cannot_be_a_key_stops_the_whole_push() {
    let (_cluster, caller) = start();
    set(&caller, "app/kept", "1");
    for directory in ["pipe", "deep", "large"] {
        create(&caller, format!("{directory}/fine"), "1");
    }
    make_pipe(caller.directory.join("pipe/socket"));
    create(&caller, format!("deep/{}file", "long-folder-name/".repeat(70)), "1");
    create(&caller, "large/image", vec![0; (16 << 20) + 1]);

    for (directory, reason) in
        [("pipe", "a pipe"), ("deep", "shorten its path"), ("large", "larger than a value")]
    {
        let (code, _, errors) = outcome(&mut caller.keva(&["push", directory, "app/", "--delete"]));
        assert!(code != 0 && errors.contains(reason), "{errors}");
    }
    caller.check(&["keys", "app/"], 0, "app/kept\n", "");
}

#[test]
fn two_templates_do_not_overwrite_each_other() {
    let (_cluster, caller) = start();
    set(&caller, "app/a", "1");
    create(&caller, "one/web.conf.j2", "one");
    create(&caller, "two/web.conf.j2", "two");
    let words = ["pull", "app/", "out", "--template", "one/web.conf.j2", "--template", "two/web.conf.j2"];
    caller.check(&words, 2, "", "two templates would write");
    assert!(!caller.directory.join("out").exists());
}

test_on_both_ages!(
    a_thousand_files_make_the_way_there_and_back,
    a_push_is_one_revision_with_only_the_differences,
    a_push_that_is_refused_changes_nothing,
    a_pull_changes_only_what_differs,
    no_key_writes_outside_the_directory,
);
