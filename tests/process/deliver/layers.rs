//! Several prefixes for one `keva env` or `keva pull`.

use std::thread;

use support::caller::Caller;
use support::cluster::Cluster;

use super::{change, set, sorted_names, start, wait_text};
use crate::program::{read, write};

fn with_layers() -> (Cluster, Caller) {
    let (cluster, caller) = start();
    let keys = [
        ("common/db/url", "shared"),
        ("common/color", "grey"),
        ("shop/DB_URL", "shop"),
        ("shop/color", "red"),
    ];
    change(&caller, &keys.map(|(key, value)| (key, Some(value))));
    set(&caller, "common/zone", "eu");
    (cluster, caller)
}

fn env_line(options: &str) -> Vec<&str> {
    ["env"].into_iter().chain(options.split(' ')).chain(["--", "printenv", "DB_URL", "ZONE"]).collect()
}

#[test]
fn a_later_layer_wins_by_the_name_of_the_variable() {
    let (_cluster, caller) = with_layers();
    caller.check(&env_line("common/ shop"), 0, "shop\neu\n", "");
    caller.check(&env_line("shop/ common/"), 0, "shared\neu\n", "");
    caller.check(&env_line("common/ shop/ --exclude DB_URL"), 0, "shared\neu\n", "");
    caller.check(&env_line("common/ new/"), 125, "", "no key begins with new/");
    caller.check(&env_line("common/ new/ --allow-empty"), 0, "shared\neu\n", "");
}

#[test]
fn a_change_of_each_layer_restarts_the_command_and_a_move_between_them_does_not() {
    let (_cluster, caller) = with_layers();
    let script = "echo $COLOR $ZONE >> runs; exec sleep 600";
    let _env =
        caller.start(&["env", "common/", "shop/", "--restart", "--settle", "0s", "--", "sh", "-c", script]);
    wait_text(&caller, "runs", "red eu\n");
    set(&caller, "common/zone", "us");
    wait_text(&caller, "runs", "red eu\nred us\n");

    for _ in 0..10 {
        change(&caller, &[("common/zone", None), ("shop/zone", Some("us"))]);
        change(&caller, &[("common/zone", Some("us")), ("shop/zone", None)]);
    }
    change(&caller, &[("shop/color", None)]);
    wait_text(&caller, "runs", "red eu\nred us\ngrey us\n");
}

#[test]
fn all_layers_are_from_one_revision_while_transactions_change_them_together() {
    let (_cluster, caller) = start();
    let write_both = |value| change(&caller, &[("base/x", Some(value)), ("top/y", Some(value))]);
    write_both("0");
    thread::scope(|scope| {
        let reader = scope.spawn(|| {
            for _ in 0..30 {
                caller.check(
                    &["env", "base/", "top/", "--timeout", "4m", "--", "sh", "-c", "test $X = $Y"],
                    0,
                    "",
                    "",
                );
            }
        });
        while !reader.is_finished() {
            write_both("1");
            write_both("0");
        }
    });
}

#[test]
fn a_file_of_one_layer_cannot_be_a_folder_of_another() {
    let (_cluster, caller) = with_layers();
    set(&caller, "shop/db", "1");
    caller.check(
        &["pull", "shop/", "out", "--base", "common/", "--dry-run"],
        1,
        "",
        "shop/db is also the folder of common/db/url",
    );
}

#[test]
fn a_cache_has_all_layers_and_serves_no_other_ones() {
    let (mut cluster, caller) = with_layers();
    caller.check(
        &env_line("common/ shop/ --cache cache --fallback-after 4m --timeout 4m"),
        0,
        "shop\neu\n",
        "",
    );
    cluster.node(0).kill();
    let outage = env_line("common/ shop/ --cache cache --stale --fallback-after 100ms");
    caller.check(&outage, 0, "shop\neu\n", "using the cached values");

    let (code, _, errors) = caller.start(&env_line("shop/ --cache cache --timeout 100ms")).end();
    assert!(code == Some(125) && errors.contains("it is for the prefix common/ and shop/"), "{errors}");
}

#[test]
fn a_pull_and_its_templates_take_bases() {
    let (_cluster, caller) = with_layers();
    let _pull = caller.start(&[
        "pull",
        "shop/",
        "out",
        "--base",
        "common/",
        "--watch",
        "--delete",
        "--",
        "sh",
        "-c",
        "echo >> runs",
    ]);
    wait_text(&caller, "runs", "\n");
    assert_eq!(sorted_names(&caller, "out"), ["DB_URL", "color", "db", "zone"]);
    assert_eq!(read(caller.directory.join("out/color")), "red");
    change(&caller, &[("shop/color", None)]);
    wait_text(&caller, "runs", "\n\n");
    assert_eq!(read(caller.directory.join("out/color")), "grey");

    write(caller.directory.join("a.conf.j2"), "{{ keys.DB_URL }} {{ keys.zone }}\n");
    let (code, _, errors) =
        caller.start(&["pull", "shop/", "conf", "--base", "common/", "--template", "a.conf.j2"]).end();
    assert_eq!(
        (code, read(caller.directory.join("conf/a.conf"))),
        (Some(0), String::from("shop eu\n")),
        "{errors}"
    );
}
