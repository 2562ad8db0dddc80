//! `keva get` and `keva watch` with a folder instead of a key, and `keva ls --folders`.

use std::io::{BufRead as _, BufReader};

use crate::keys::commands::Shell;
use support::cluster::Cluster;

fn start() -> (Cluster, Shell) {
    let cluster = Cluster::start(1);
    let shell = Shell::new(&[cluster.client_address(0)]);
    shell.run(&["put", "flags/beta", "false"]);
    (cluster, shell)
}

#[test]
fn get_looks_for_a_folder_only_at_a_terminal() {
    let (_cluster, shell) = start();
    let hint = "; for the keys in that folder, use keva get --prefix flags/\n";
    assert_eq!(shell.fail(&["get", "flags/"], 1, hint), "");
    shell.fail(&["get", "flags"], 1, "there is no key \"flags\"\n");
    assert!(shell.in_terminal("get flags", &[]).ends_with(hint));
    assert!(shell.in_terminal("get flag", &[]).ends_with("there is no key \"flag\"\n"));
}

#[test]
fn a_forced_watch_follows_a_key_that_is_spelled_like_a_folder() {
    let (cluster, shell) = start();
    assert_eq!(cluster.client(0).ask("PUT", "/v1/storage/key/flags/", &[], b"a key").status, 200);
    let mut watch = shell.spawn(&["watch", "flags/", "--force", "--", "sh", "-c", "cat; echo"]);
    let mut value = String::new();
    BufReader::new(watch.stdout.take().expect("it is piped")).read_line(&mut value).expect("text");
    watch.kill().expect("it runs");
    watch.wait().expect("it ends");
    assert_eq!(value, "a key\n");
}

#[test]
fn one_level_is_listed_with_keys_and_bytes() {
    let (_cluster, shell) = start();
    for key in ["app/a", "app/db/host", "app/db/x/port", "app/db0", "app/web/name"] {
        shell.run(&["put", key, "12345"]);
    }
    let level = shell.run(&["ls", "--folders", "app/"]);
    assert_eq!(level, "1\t10\tapp/a\n2\t34\tapp/db/\n1\t12\tapp/db0\n1\t17\tapp/web/\n");
    assert_eq!(shell.run(&["ls", "--folders"]), "5\t73\tapp/\n1\t15\tflags/\n");
    assert_eq!(shell.run(&["ls", "--folders", "none/"]), "");
}
