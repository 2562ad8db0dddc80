//! `keva restore` from standard input and from other pipes.

use crate::program::outcome;
use support::caller::Caller;
use support::cluster::Cluster;
use support::launch;

/// Runs a line of bash, in which `keva` is the program.
fn shell(caller: &Caller, line: &str) -> (i32, String, String) {
    let mut bash = launch::command("bash");
    bash.args(["-c", line]).env("KEVA_ENDPOINT", &caller.endpoints);
    outcome(bash.current_dir(&caller.directory))
}

/// A cluster without keys, and its backup `saved`, which is longer than the buffer of a pipe.
fn start() -> (Cluster, Caller) {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    let line =
        "keva put app/a secret && seq 50000 | keva put app/b && keva backup saved && keva rm --prefix app/";
    let (code, _, errors) = shell(&caller, line);
    assert_eq!(code, 0, "{errors}");
    (cluster, caller)
}

#[test]
fn a_backup_comes_back_from_each_kind_of_pipe() {
    let (_cluster, caller) = start();
    for line in [
        "cat saved | keva restore -",
        "cat saved | keva restore /dev/stdin",
        "keva restore <(cat saved)",
        "mkfifo fifo; cat saved > fifo & keva restore fifo",
        "keva restore - < saved",
        "(echo heading; cat saved) > longer; (read -r heading; keva restore -) < longer",
        "cat saved | keva restore --prefix app/ -",
    ] {
        assert_eq!(shell(&caller, line), (0, "2\n".into(), String::new()), "{line}");
        caller.check(&["get", "app/a"], 0, "secret", "");
        caller.check(&["rm", "--prefix", "app/"], 0, "2\n", "");
    }

    let (code, output, errors) = shell(&caller, "cat saved | keva restore --dry-run -");
    assert_eq!((code, output.as_str()), (0, "create app/a\ncreate app/b\n"), "{errors}");

    let line = "cat saved | keva restore --working-directory new - && keva backup --working-directory new";
    let (code, output, errors) = shell(&caller, line);
    assert!(code == 0 && output.contains(r#"{"put":"app/a","value":"secret"}"#), "{errors}");
}

#[test]
fn a_pipe_without_a_whole_backup_changes_nothing() {
    let (_cluster, caller) = start();
    for (line, expected) in [
        ("head -c -10 saved | keva restore -", "cannot restore standard input: it is damaged"),
        ("head -n 2 saved | keva restore -", "it ends after 1 of 2 keys"),
        ("false | keva restore -", "the command before the pipe has failed"),
        ("keva restore <(false)", "the command before the pipe has failed"),
        ("gzip < saved | keva restore -", "it is compressed"),
        ("keva restore /dev/null", "it is neither a file nor a pipe"),
    ] {
        let (code, _, errors) = shell(&caller, line);
        assert!(code == 2 && errors.contains(expected), "{line}: {code} {errors}");
        caller.check(&["keys"], 0, "", "");
    }
}
