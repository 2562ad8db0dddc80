//! No message quotes a token or a secret, in whichever option, variable or setting the user has put it. Nor does one
//! quote a value that was to be stored.

use std::path::Path;

use keva::common::secrets::{Secret, Token};
use keva::tools::command_line;

use crate::program::{keva, outcome, write};

const KEY: &str = "-----BEGIN SAMPLE KEY-----\nc2FtcGxl\n-----END SAMPLE KEY-----";

/// What a user may paste, each with the part that must not be shown.
fn credentials() -> Vec<(String, String)> {
    let token = Token::random().as_str().to_owned();
    let secret = Secret::random().to_text();
    let access_file =
        |token: &str| format!("# For curl -K\nheader = \"Authorization: Bearer {token}\"\ninsecure");
    vec![
        (token.clone(), token.clone()),
        (access_file(&token) + "\n", token),
        (access_file("my-own-token"), String::from("my-own-token")),
        (secret.clone(), secret.clone()),
        (format!("{}\n{secret}", Secret::random().to_text()), secret),
    ]
}

#[track_caller]
fn check(directory: &Path, words: &[&str], variables: &[(&str, &str)], hidden: &str) -> String {
    let (_, output, errors) = outcome(keva(directory).args(words).envs(variables.iter().copied()));
    assert!(
        !output.contains(hidden) && !errors.contains(hidden),
        "{words:?} {variables:?}: {output}{errors}"
    );
    errors
}

#[test]
fn in_any_option_or_variable() {
    let directory = tempfile::tempdir().expect("a scratch directory");
    let program = command_line();
    for name in ["check-config", "check", "get", "token"] {
        let options = program.find_subcommand(name).expect("a command").get_arguments();
        for option in options.filter(|option| option.get_action().takes_values()) {
            let Some(long) = option.get_long() else { continue };
            // With these, no command connects to a node.
            let rest: &[&str] = match (name, long) {
                ("get", "access-file") => &["key"],
                ("get", _) => &["key", "--access-file", "missing"],
                ("token", _) => &["root", "root.access"],
                _ => &[],
            };
            let words = [&[name], rest].concat();

            for (text, hidden) in credentials() {
                let argument = format!("--{long}={text}");
                check(directory.path(), &[&words[..], &[&argument]].concat(), &[], &hidden);
                if let Some(variable) = option.get_env().and_then(|variable| variable.to_str()) {
                    check(directory.path(), &words, &[(variable, &text)], &hidden);
                }
            }
        }
    }
}

#[test]
fn as_a_command_or_a_setting() {
    let directory = tempfile::tempdir().expect("a scratch directory");
    let config = directory.path().join("keva.toml");
    let check_config = ["check-config", "--config-file", config.to_str().expect("text")];
    for (text, hidden) in credentials() {
        check(directory.path(), &[&text], &[], &hidden);
        for content in
            [text.clone(), format!("secret_file = {text:?}"), format!("trusted_network = {text:?}")]
        {
            write(&config, content);
            check(directory.path(), &check_config, &[], &hidden);
        }
    }
}

#[test]
fn the_content_of_a_file_is_called_that() {
    let directory = tempfile::tempdir().expect("a scratch directory");
    for (text, hidden) in credentials() {
        for (command, variable) in
            [("status", "KEVA_ACCESS_FILE"), ("token root root.access", "KEVA_SECRET_FILE")]
        {
            let words: Vec<&str> = command.split(' ').collect();
            let errors = check(directory.path(), &words, &[(variable, &text)], &hidden);
            assert!(errors.contains(variable) && errors.contains("instead of its path"), "{errors}");
        }
    }
}

/// The beginning of each command line whose next word is a value to store.
fn lines_before_a_value() -> Vec<Vec<String>> {
    let mut lines = Vec::new();
    for command in command_line().get_subcommands() {
        if command.get_positionals().any(|argument| argument.get_id() == "value") {
            lines.push(vec![command.get_name().to_owned(), String::from("key")]);
        }
    }
    assert_eq!(lines.len(), 2, "put and hold");
    lines.push(["service", "install", "web", "hold", "key"].map(String::from).to_vec());
    lines
}

#[test]
fn as_a_value_to_store() {
    let directory = tempfile::tempdir().expect("a scratch directory");
    for line in lines_before_a_value() {
        let line: Vec<&str> = line.iter().map(String::as_str).collect();
        for (value, hidden) in [
            (&[KEY][..], "SAMPLE"),
            (&["-Xmx512m"], "-X"),
            (&["--password=sesame"], "sesame"),
            (&["--c2FtcGxl"], "c2FtcGxl"),
            (&["--opensesameopensesameopensesame"], "sesame"),
            (&["open", "sesame"], "sesame"),
        ] {
            let errors = check(directory.path(), &[&line, value].concat(), &[], hidden);
            assert!(errors.contains("put -- before"), "{line:?} {value:?}: {errors}");
        }

        let errors = check(directory.path(), &[&line[..], &["sesame", "--tll=1m"]].concat(), &[], "sesame");
        assert!(errors.contains("'--tll'") && errors.contains("'--ttl'"), "{errors}");
    }
}

#[test]
fn as_a_value_where_none_belongs() {
    let directory = tempfile::tempdir().expect("a scratch directory");
    check(directory.path(), &[KEY], &[], "SAMPLE");
    check(directory.path(), &["edit", "key", KEY], &[], "SAMPLE");
    let errors = check(directory.path(), &["put", "key", "--append=sesame"], &[], "sesame");
    assert!(errors.contains("'--append' takes no value"), "{errors}");
}
