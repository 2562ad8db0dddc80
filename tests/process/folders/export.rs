//! `keva export`: an import gives the same names and values, and a shell gets them as text.

use std::collections::BTreeMap;

use fastrand::Rng;
use serde_json::{Value, json};
use support::caller::Caller;
use support::cluster::report;
use support::launch;

use crate::bulk::{run, start, succeed};
use crate::program::{outcome, write};

const SEEDS: u64 = 12;
/// Texts that one of the formats, or a shell, gives a meaning.
const PIECES: [&str; 52] = [
    "a",
    "B",
    "é",
    "😀",
    "0",
    "1",
    ".",
    "10",
    "NO",
    "true",
    "null",
    "~",
    " ",
    "  ",
    "\t",
    "\n",
    "\n",
    "\n\n",
    "'",
    "\"",
    "\\",
    "#",
    " #",
    ":",
    ": ",
    "-",
    "- ",
    "---",
    "...",
    "?",
    "<<",
    "|",
    ">",
    "*",
    "&",
    "!",
    "%",
    "@",
    "{",
    "[",
    ",",
    "=",
    ";",
    "$A",
    "$(touch run)",
    "`touch run`",
    "\u{2028}",
    "\u{feff}",
    "\u{a0}",
    "\r",
    "\x1b",
    "\u{85}",
];
/// The pieces before the first control character that a `.env` file cannot hold.
const ENV_PIECES: usize = PIECES.len() - 3;

type Folder = BTreeMap<String, String>;

fn draw_text(rng: &mut Rng, pieces: &[&str]) -> String {
    (0..rng.usize(..7)).map(|_| pieces[rng.usize(..pieces.len())]).collect()
}

/// A folder that the format can hold.
fn draw_folder(rng: &mut Rng, format: &str) -> Folder {
    let mut folder = Folder::new();
    for number in 0..150 {
        let (name, value) = match format {
            "env" => (format!("V_{number}"), draw_text(rng, &PIECES[..ENV_PIECES])),
            "json" => (format!("{}{number}/x", draw_text(rng, &PIECES)), draw_text(rng, &PIECES)),
            _ => (draw_text(rng, &PIECES) + ["", "/x", "//x"][rng.usize(..3)], draw_text(rng, &PIECES)),
        };
        if !name.is_empty() && !name.starts_with('/') {
            folder.insert(name, value);
        }
    }
    if format == "yaml" {
        folder.insert("\"".repeat(900), String::from("a name\nabove the limit"));
    }
    folder
}

fn store(caller: &Caller, prefix: &str, folder: &Folder) {
    let puts: Vec<Value> = folder
        .iter()
        .map(|(name, value)| json!({"put": format!("{prefix}{name}"), "value": value}))
        .collect();
    assert_eq!(caller.ask("POST", "/v1/storage/txn", &json!({"then": puts}).to_string()).0, 200);
}

fn stored(caller: &Caller, prefix: &str) -> Folder {
    let pair = |line: &str| {
        let json: Value = serde_json::from_str(line).expect("JSON");
        let text = |field: &str| json[field].as_str().expect("text").to_owned();
        (text("key").split_off(prefix.len()), text("value"))
    };
    succeed(caller, &format!("get --prefix {prefix}")).lines().map(pair).collect()
}

#[test]
fn an_import_of_an_export_gives_the_same_names_and_values() {
    let (_cluster, caller) = start(&[]);
    for seed in 0..SEEDS {
        let format = ["env", "json", "yaml", "yaml"][seed as usize % 4];
        let folder = draw_folder(&mut Rng::with_seed(seed), format);
        store(&caller, &format!("from{seed}/"), &folder);

        let text = succeed(&caller, &format!("export from{seed}/ --format {format}"));
        assert!(!text.contains(|character: char| character.is_control() && !"\n\t".contains(character)));
        write(caller.directory.join("file"), text);
        let (code, _, errors) = run(&caller, &format!("import file --format {format} --prefix to{seed}/"));
        assert_eq!((code, errors.as_str()), (0, ""), "seed {seed}");
        assert_eq!(stored(&caller, &format!("to{seed}/")), folder, "seed {seed}");
    }
}

#[test]
fn a_shell_gets_each_value_as_text() {
    let (_cluster, caller) = start(&[]);
    let folder = draw_folder(&mut Rng::with_seed(SEEDS), "env");
    store(&caller, "app/", &folder);
    write(caller.directory.join("file"), succeed(&caller, "export app/ --format env"));

    let variables: String = folder.keys().map(|name| format!(" \"${name}\"")).collect();
    let expected: String = folder.values().map(|value| format!("{value}\0")).collect();
    for shell in ["sh", "bash", "zsh"] {
        if launch::command(shell).args(["-c", "true"]).output().is_err() {
            report(&format!("SKIPPED: an export in {shell}"));
            continue;
        }
        let mut command = launch::command(shell);
        command.args(["-c", &format!(". ./file; printf '%s\\0'{variables}")]).current_dir(&caller.directory);
        assert_eq!(outcome(&mut command), (0, expected.clone(), String::new()), "{shell}");
    }
    assert!(!caller.directory.join("run").exists());
}

#[test]
fn json_refuses_a_name_that_is_also_a_folder_and_yaml_holds_it() {
    let (_cluster, caller) = start(&[("app/db", "1"), ("app/db/url", "2"), ("app/empty/", "")]);
    caller.check(&["export", "app/", "--format", "json"], 1, "", "use --format yaml");
    assert_eq!(succeed(&caller, "export app/ --format yaml"), "db: 1\ndb/url: 2\n");
}
