//! `keva access` with `--quota` and `--expires`, `keva whoami`, and the addresses of a token.

use std::thread;

use crate::admin::access::{assert_fails, assert_refused, bearer, command, start, succeed, wait_accepted};
use crate::program::{outcome, read};
use support::cluster::{Cluster, ClusterOptions, wait_until};
use support::disks::stop;
use support::http_client::HttpClient;

/// A node with root's file, and the token `web` with these options.
fn start_with_web(options: &str) -> Cluster {
    let cluster = start(ClusterOptions::new(1));
    succeed(&cluster, "access add root");
    succeed(&cluster, &format!("access add web --write app/ {options}"));
    cluster
}

/// The line of `keva whoami` with this label.
fn own(cluster: &Cluster, label: &str) -> String {
    let output = succeed(cluster, "whoami --access-file web.access");
    output.lines().find_map(|line| line.strip_prefix(label)).expect("it is printed").trim().to_owned()
}

#[test]
fn a_command_keeps_the_limits_that_it_does_not_name() {
    let cluster = start_with_web("--quota 20MiB --expires 90d");
    succeed(&cluster, "put app/a 1 --access-file web.access");
    assert_eq!(
        ["token:", "write:", "quota:"].map(|label| own(&cluster, label)),
        ["web", "app/", "102B of 20MiB"]
    );
    assert!(succeed(&cluster, "access list --no-usage").contains("102B of 20MiB  20"));

    for (words, limits) in [
        ("add web --replace", "may write app/; its quota is 20MiB; it expires in"),
        ("change web --write app/ --read shared/", "; its quota is 20MiB; it expires in"),
        (
            "change web --expires 10d",
            "may read shared/ and write app/; its quota is 20MiB; it expires in 10 days",
        ),
        ("add web --quota 1MiB", "; its quota is 1MiB; it expires in"),
        ("change web --quota none", "write app/; it expires in"),
    ] {
        let output = succeed(&cluster, &format!("access {words}"));
        assert!(output.contains(limits), "{words}: {output}");
        assert!(own(&cluster, "expires:").ends_with(" days)"), "{words}");
    }
    succeed(&cluster, "access change web --expires never");
    assert_eq!(
        ["read:", "quota:", "expires:"].map(|label| own(&cluster, label)),
        ["shared/", "none", "never"]
    );
}

#[test]
fn a_bad_size_or_time_changes_nothing() {
    let cluster = start_with_web("--quota 1MiB");
    for (words, reason) in [
        ("change web --quota 20", "as in 20MiB"),
        ("change web --quota 20MB", "write KiB, MiB or GiB"),
        ("change web --quota -1", "or none"),
        ("change web --quota 2MiB --expires 90", "as in 90d"),
        ("add other --expires 2027-03-31", "a time from now"),
        ("add root --quota 1MiB", "root has neither"),
        ("change web", "--quota or --expires"),
    ] {
        assert_fails(&cluster, &format!("access {words}"), 2, reason);
    }
    assert_eq!(own(&cluster, "quota:"), "0B of 1MiB");
}

#[test]
fn a_quota_below_the_present_use_is_pointed_out() {
    let cluster = start_with_web("--quota 1MiB");
    succeed(&cluster, "put app/a 1 --access-file web.access");
    let (code, _, errors) = outcome(&mut command(&cluster, "access change web --quota 100B --timeout 4m"));
    assert!(code == 0 && errors.contains("the keys of web use 102B already"), "{errors}");
}

#[test]
fn a_team_at_its_quota_is_refused_once_and_still_runs_its_jobs() {
    let cluster = start(ClusterOptions::new(3));
    succeed(&cluster, "access add root");
    succeed(&cluster, "access add web --write app/ --for once --quota 1B");
    let revision = || {
        cluster
            .client(0)
            .ask("GET", "/v1/storage/key/a", &[("Authorization", &bearer(&cluster, "root.access"))], b"")
            .revision()
    };
    let before = revision().expect("a number");
    assert_fails(&cluster, "put app/a 1 --access-file web.access --timeout 4m", 1, "keva whoami shows it");
    assert_eq!(revision(), Some(before + 1), "no other node was asked");

    for words in ["lock app/lock", "once app/job --every 1h", "once app/nightly --every 1h --service web"] {
        let words = format!("{words} --access-file web.access --timeout 4m -- echo ran");
        assert_eq!(
            outcome(&mut command(&cluster, &words)),
            (0, String::from("ran\n"), String::new()),
            "{words}"
        );
    }
}

#[test]
fn a_flood_of_one_token_leaves_room_for_another() {
    let cluster = start_with_web("--quota 1MiB");
    succeed(&cluster, "access add shop --write shop/");
    let token = bearer(&cluster, "web.access");
    let address = cluster.client_address(0);
    thread::scope(|scope| {
        for connection in 0..16 {
            let headers = [("Authorization", token.as_str())];
            scope.spawn(move || {
                let mut client = HttpClient::new(address);
                let mut put = |number| {
                    client.ask(
                        "PUT",
                        &format!("/v1/storage/key/app/{connection}/{number}"),
                        &headers,
                        &[b'v'; 5_000],
                    )
                };
                assert!((0..1_000).any(|number| put(number).status == 507));
            });
        }
        succeed(&cluster, "put shop/a 1 --access-file shop.access");
    });
    let caller: serde_json::Value =
        serde_json::from_str(&succeed(&cluster, "whoami --json --access-file web.access")).expect("JSON");
    assert!(((1 << 20) - 5_200..=1 << 20).contains(&caller["used"].as_u64().expect("a number")), "{caller}");
}

#[test]
fn a_token_ends_in_an_idle_cluster_and_leaves_its_addresses() {
    let mut cluster = start_with_web("--expires 2d");
    let token = bearer(&cluster, "web.access");
    wait_accepted(&cluster, 0, &token);
    assert!(
        succeed(&cluster, "status --strict --access-file root.access")
            .contains("tokens expire soon: web in ")
    );

    succeed(&cluster, "access change web --expires 1s");
    wait_until("the end", || cluster.node(0).log_since(0).contains("the token \"web\" has expired"));
    assert_refused(&cluster, 0, &token);
    let output = succeed(&cluster, "access list web");
    let row = output.lines().find(|line| line.starts_with("127.")).expect("an address");
    assert!(
        output.starts_with("the token web was removed, or has expired") && row.ends_with("revoked"),
        "{output}"
    );
    assert_fails(&cluster, "access list rot", 1, "did you mean root");

    stop(&mut cluster, 0);
    assert_eq!(
        cluster.node(0).log_since(0).matches("the token \"web\" is used from a new address: 127.").count(),
        1
    );
}

#[test]
fn a_restore_brings_the_limits_back_and_leaves_expired_tokens_out() {
    let mut cluster = start_with_web("--quota 1MiB --expires 10d");
    succeed(&cluster, "access add brief --expires 2s");
    succeed(&cluster, "access add plain");
    succeed(&cluster, "put app/a 1 --access-file web.access");
    succeed(&cluster, "backup saved --access-file root.access");
    let saved = read(cluster.directory().join("saved"));
    let first: serde_json::Value = serde_json::from_str(saved.lines().next().expect("a line")).expect("JSON");
    // On a slow machine, the token may have expired before the backup.
    let end = first["limited_tokens"]
        .as_array()
        .expect("a list")
        .iter()
        .find(|token| token["name"] == "brief")
        .map(|token| token["expires"].clone());
    let end: Option<jiff::Timestamp> = end.map(|end| end.as_str().expect("a date").parse().expect("a date"));
    wait_until("the end", || end.is_none_or(|end| end < jiff::Timestamp::now()));

    succeed(&cluster, "access remove web");
    succeed(&cluster, "access change plain --quota 2MiB");
    let (code, _, errors) = outcome(&mut command(
        &cluster,
        "restore saved --merge --tokens --access-file root.access --timeout 4m",
    ));
    assert!(
        code == 0 && errors.contains("have expired, and are left out: brief") == end.is_some(),
        "{errors}"
    );
    assert!(succeed(&cluster, "access list plain").contains("0B of 2MiB"));
    assert_eq!(own(&cluster, "quota:"), "102B of 1MiB");
    assert!(own(&cluster, "expires:").ends_with(" days)"));

    stop(&mut cluster, 0);
    let (code, _, errors) =
        outcome(&mut command(&cluster, "restore saved --working-directory new --node-identity host1"));
    assert!(code == 0 && errors.contains("valid again as in the backup: plain, web."), "{errors}");
    let directory = cluster.directory().join("new");
    cluster.node(0).set_working_directory(&directory);
    cluster.start_node(0);
    let (_, list, _) = outcome(&mut command(&cluster, "access list --no-usage --timeout 4m"));
    assert!(list.contains("102B of 1MiB") && list.contains(" days)"), "{list}");
}
