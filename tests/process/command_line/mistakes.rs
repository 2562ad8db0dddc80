//! What each command does after a mistake: an empty variable, a typo, a missing slash, the wrong file or
//! directory. The tables in `mistakes` have the rows, and a command without one fails the test.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use keva::tools::command_line;
use serde::Deserialize;
use serde_json::json;

use crate::admin::access::{bearer, succeed};
use crate::node::secrets::create;
use crate::program::outcome;
use support::cluster::{Cluster, ClusterOptions, report};
use support::launch;

const SETTINGS: &str = "secret_file = 'keva.secret'\n[anonymous]\nread = ['site/']\n";
/// Each row begins with these keys. Their value is `precious`.
const KEYS: [&str; 5] = ["app/a", "app/config", "app-prod/a", "db/password", "site/index.html"];

const TABLES: [&str; 6] = [
    include_str!("mistakes/backups.toml"),
    include_str!("mistakes/cluster.toml"),
    include_str!("mistakes/deliver.toml"),
    include_str!("mistakes/folders.toml"),
    include_str!("mistakes/keys.toml"),
    include_str!("mistakes/services.toml"),
];

/// One mistake, below the name of its command. It has an empty directory, [`KEYS`], root's access file, and the
/// functions of `helpers.sh`. `../web.access` may read `app/`.
#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
struct Row {
    /// A script that prepares the row.
    given: String,
    /// The command.
    run: String,
    /// The row runs once for each of these, as `$X`.
    each: Vec<String>,
    /// The exit code, if not 0.
    code: i32,
    /// A part of standard error. Without it, the command is right and must say nothing.
    says: String,
    /// A script that must succeed afterwards. The file `output` has the standard output.
    then: String,
    /// Whether the row is skipped on a host without user namespaces.
    needs_namespaces: bool,
}

fn table() -> BTreeMap<String, Vec<Row>> {
    toml::from_str(&TABLES.concat()).expect("the tables are valid")
}

#[test]
fn every_command_has_a_row() {
    let mut commands = BTreeSet::new();
    for command in command_line().get_subcommands() {
        if !command.has_subcommands() {
            commands.insert(command.get_name().to_owned());
        }
        for inner in command.get_subcommands() {
            commands.insert(format!("{} {}", command.get_name(), inner.get_name()));
        }
    }

    let table = table();
    assert_eq!(commands, table.keys().cloned().collect());
    for (command, rows) in table {
        let has_mistake = rows.iter().any(|row| row.run.contains(&command) && !row.says.is_empty());
        assert!(has_mistake, "no row runs keva {command} with a mistake");
    }
}

#[test]
fn no_mistake_does_harm_in_silence() {
    let mut cluster = create(&ClusterOptions::new(1).settings(SETTINGS));
    cluster.start_all();
    succeed(&cluster, "access add root");
    succeed(&cluster, "access add web --read app/");
    let has_namespaces =
        Command::new("unshare").args(["-Urmn", "true"]).status().is_ok_and(|status| status.success());
    if !has_namespaces {
        report("SKIPPED: the mistakes that need user namespaces");
    }

    let mut faults = Vec::new();
    for row in table().values().flatten() {
        if row.needs_namespaces && !has_namespaces {
            continue;
        }
        let once = [String::new()];
        let variants = if row.each.is_empty() { &once[..] } else { &row.each };
        for variant in variants {
            if let Err(fault) = try_row(&cluster, row, variant) {
                faults.push(format!("{} (X={variant:?}): {fault}", row.run));
            }
        }
    }
    assert!(faults.is_empty(), "{} mistakes:\n{}", faults.len(), faults.join("\n"));
}

fn try_row(cluster: &Cluster, row: &Row, variant: &str) -> Result<(), String> {
    reset_keys(cluster);
    let scratch = tempfile::tempdir_in(cluster.directory()).expect("a scratch directory");
    let run = |script: &str| outcome(shell(cluster, scratch.path(), script).env("X", variant));

    let (code, _, errors) = run(&row.given);
    if code != 0 {
        return Err(format!("the preparation fails: {errors:?}"));
    }

    let (code, output, errors) = run(&row.run);
    fs::write(scratch.path().join("output"), output).expect("there is space");
    let (check_code, _, check_errors) = run(&row.then);
    if check_code != 0 {
        return Err(format!(
            "after exit code {code} and {errors:?}, this fails: {} {check_errors:?}",
            row.then
        ));
    }

    let is_said = if row.says.is_empty() { errors.is_empty() } else { errors.contains(&row.says) };
    if code != row.code || !is_said {
        return Err(format!("exit code {code} and {errors:?}, instead of {} and {:?}", row.code, row.says));
    }
    Ok(())
}

fn reset_keys(cluster: &Cluster) {
    let token = bearer(cluster, "root.access");
    let headers = [("Authorization", token.as_str())];
    let puts = json!({"then": KEYS.map(|key| json!({"put": key, "value": "precious"}))}).to_string();
    let mut client = cluster.client(0);
    assert_eq!(client.ask("DELETE", "/v1/storage/keys?all", &headers, b"").status, 200);
    assert_eq!(client.ask("POST", "/v1/storage/txn", &headers, puts.as_bytes()).status, 200);
}

fn shell(cluster: &Cluster, directory: &Path, script: &str) -> Command {
    let mut command = launch::command("setsid");
    command.args(["sh", "-ec", &format!("{}\n{script}", include_str!("mistakes/helpers.sh"))]);
    command.current_dir(directory).stdin(Stdio::null());
    command.env("KEVA_ENDPOINT", cluster.client_address(0).to_string());
    command.env("KEVA_ACCESS_FILE", cluster.directory().join("root.access"));
    command
}
