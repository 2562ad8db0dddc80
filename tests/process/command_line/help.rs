//! `keva help` finds pages, commands and sections.

use std::path::Path;

use regex::Regex;

use crate::program::{keva, outcome, read};

fn help(query: &str) -> (i32, String, String) {
    outcome(keva(&std::env::temp_dir()).arg("help").args(query.split_whitespace()))
}

#[track_caller]
fn help_text(query: &str) -> String {
    let (code, stdout, stderr) = help(query);
    assert_eq!((code, stderr.as_str()), (0, ""), "{query}");
    stdout
}

#[test]
fn a_page_comes_before_a_command_and_a_command_before_a_section() {
    assert!(help_text("").contains("\nRun a cluster:\n  cluster  "));
    assert_eq!(Some(help_text("backup").as_str()), keva::common::help::text("backup"));
    assert!(help_text("rm").contains("Usage: keva delete"));
    assert!(help_text("access add").contains("Usage: keva access add"));
    assert!(help_text("firewall").starts_with("## Ports and the firewall\n"));
    assert!(help_text("cluster remove").starts_with("## Remove a host\n"));
    assert!(help_text("--if-changed").contains("`--if-changed`"));
}

#[test]
fn the_index_comes_before_a_search_of_the_text() {
    assert!(help_text("undelete").starts_with("## Undo a change\n"));
    assert!(help_text("size").starts_with("## Maximum sizes and counts\n"));
    assert!(help_text("get").contains("In the manual:\n  keva help scripting 'Read, write, list and delete"));

    assert!(help_text("lost secret").starts_with("## If the secret is lost\n"));
    assert!(help_text("leader election").contains("keva help clients 'Locks and leader election'"));

    let choice = help_text("lost");
    assert!(choice.starts_with("Choose a section:\n  keva help access 'If a token is lost"), "{choice}");
    assert_eq!(choice.matches("'Recover from a lost majority'").count(), 1, "{choice}");
}

#[test]
fn a_message_can_be_pasted_without_quotes() {
    let section = help_text("reads and writes do not work: 1 of 3 voters answer, and a majority needs 2");
    assert!(section.starts_with("## The status is not healthy\n"), "{section}");
}

#[test]
fn a_word_of_the_index_finds_its_page() {
    for (name, page) in [
        ("macos", "install"),
        ("members", "cluster"),
        ("rotation", "security"),
        ("disks", "recovery"),
        ("moving", "services"),
    ] {
        assert!(help_text(name).contains(&format!("\nThe whole page: keva help {page}\n")), "{name}");
    }
}

#[test]
fn a_link_of_a_page_can_be_looked_up() {
    assert_eq!(help_text("cluster.md"), help_text("cluster"));
    let section = help_text("cluster.md#run-a-cluster-with-a-kevatoml");
    assert!(section.starts_with("## Run a cluster with a keva.toml\n"), "{section}");
    assert!(help_text("members.md#stop-a-node").starts_with("### Stop a node\n"));
}

#[test]
fn each_command_that_a_search_prints_shows_that_section() {
    let text = help_text("disk");
    let commands: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("  keva help ")).collect();
    assert!(commands.len() > 3, "{text}");
    for command in commands {
        let (page, title) = command.split_once(' ').expect("a page and a title");
        let title = title.trim_matches('\'');
        let section = help_text(&format!("{page} {title}"));
        assert!(section.lines().next().is_some_and(|heading| heading.ends_with(title)), "{command}");
    }
}

#[test]
fn a_word_that_is_nowhere_is_an_error() {
    let line = "keva: the manual has nothing about bakup; did you mean backup?\n";
    assert_eq!(help("bakup"), (2, String::new(), line.into()));
    assert_eq!(help("xylophone").0, 2);
}

#[test]
fn the_list_of_commands_begins_with_the_everyday_ones() {
    for option in ["-h", "--help"] {
        let (_, text, _) = outcome(keva(&std::env::temp_dir()).arg(option));
        assert!(text.contains("\n\nKeys:\n  get "), "{text}");
        assert!(text.contains("\n  delete, rm ") && text.contains("\nOptions of a node:\n"), "{text}");
    }
}

/// The Rust files below a directory, with the lines of each string joined.
fn source_text(directory: &Path) -> String {
    let mut text = String::new();
    for entry in std::fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            text += &source_text(&path);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            text.extend(read(&path).split("\\\n").map(str::trim_start));
        }
    }
    text
}

#[test]
fn the_program_has_each_message_of_the_troubleshooting_page() {
    let source = source_text(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
    let rows = keva::common::help::text("troubleshooting").expect("a page").lines();
    let messages: Vec<&str> = rows.filter_map(|row| row.strip_prefix("| `")?.split('`').next()).collect();
    assert!(messages.len() > 30);
    let own_messages = messages.iter().filter(|message| !message.starts_with("curl:"));
    for part in own_messages.flat_map(|message| message.split("...")) {
        assert!(source.contains(part.trim_matches([' ', ';', ':'])), "{part}");
    }
}

#[test]
fn each_page_and_heading_that_a_message_names_exists() {
    let source = source_text(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
    let pages = Regex::new("keva help ([a-z-]+)").expect("a valid pattern");
    for found in pages.captures_iter(&source) {
        // In "keva help lists the pages", that word is a verb.
        assert!(&found[1] == "lists" || keva::common::help::text(&found[1]).is_some(), "{}", &found[0]);
    }

    let headings = Regex::new("keva help ((?:[a-z-]+ )?)'([^'{]+)'").expect("a valid pattern");
    assert!(headings.find_iter(&source).count() >= 10, "this test no longer finds the messages");
    for found in headings.captures_iter(&source) {
        let section = help_text(&format!("{}{}", &found[1], &found[2])).to_lowercase();
        let heading = section.lines().next().expect("a heading");
        assert!(heading.contains(&found[2].to_lowercase()), "{}: {heading}", &found[0]);
    }
}
