//! Values and keys that need care on their way: final line ends, locks, an empty prefix, and templates.

use super::{change, expect_warning, set, sorted_names, start, wait_text};
use crate::program::write;
use crate::wrappers::signals::at_a_terminal;
use support::caller::Caller;
use support::cluster::wait_until;

const HOLDER: &str = "host1:42:0123456789abcdef0123456789abcdef";

#[test]
fn a_final_line_end_is_named_at_a_terminal_and_trimmed_on_request() {
    let (_cluster, caller) = start();
    change(&caller, &[("app/a", Some("1\n")), ("app/b", Some("2\r\n")), ("app/pem", Some("3\n4\n"))]);
    let command = ["--", "sh", "-c", "printf '%s|' \"$A\" \"$B\" \"$PEM\""];
    caller.check(&[&["env", "app/"], &command[..]].concat(), 0, "1\n|2\r\n|3\n4\n|", "");
    caller.check(&[&["env", "app/", "--trim"], &command[..]].concat(), 0, "1|2|3\n4\n|", "");

    let output = at_a_terminal(&caller, "$KEVA env app/ -- true").end().1;
    assert!(output.contains("2 keys (app/a, app/b); --trim removes it"), "{output}");
    assert_eq!(at_a_terminal(&caller, "$KEVA env app/ --trim -- true").end().1, "");
}

#[test]
fn a_lock_with_slots_below_the_prefix_is_no_variable() {
    let (_cluster, caller) = start();
    set(&caller, "app/n", "1");
    let words = ["lock", "app/deploy", "--slots=2", "--", "keva", "env", "app/", "--", "printenv", "N"];
    caller.check(&words, 0, "1\n", "");
}

#[test]
fn a_lock_that_restarts_the_program_is_named_once_and_can_be_excluded() {
    let (_cluster, caller) = start();
    set(&caller, "app/n", "1");
    let env = |options: &str, log: &str| {
        let program = format!("sh -c 'echo $N $DEPLOY_LOCK >> {log}; exec sleep 600'");
        let journal = format!("exec 2> {log}.journal; export JOURNAL_STREAM=$(stat -c %d:%i {log}.journal)");
        at_a_terminal(&caller, &format!("{journal}; exec $KEVA env app/ --restart {options} -- {program}"))
    };
    let _plain = env("", "plain");
    let _excluding = env("--exclude deploy", "excluding");
    wait_text(&caller, "plain", "1\n");
    wait_text(&caller, "excluding", "1\n");

    set(&caller, "app/deploy/lock", HOLDER);
    wait_text(&caller, "plain", &format!("1\n1 {HOLDER}\n"));
    change(&caller, &[("app/deploy/lock", None), ("app/n", Some("2"))]);
    wait_text(&caller, "plain", &format!("1\n1 {HOLDER}\n2\n"));
    wait_text(&caller, "excluding", "1\n2\n");
    assert_eq!(caller.wait_file("plain.journal").matches("with --exclude").count(), 1);
}

#[test]
fn the_last_file_goes_with_its_key_on_request() {
    let (_cluster, caller) = start();
    set(&caller, "app/a", "1\n");
    let _pull = caller.start(&["pull", "app/", "out", "--watch", "--delete", "--allow-empty"]);
    wait_text(&caller, "out/a", "1\n");
    change(&caller, &[("app/a", None)]);
    wait_until("an empty directory", || sorted_names(&caller, "out").is_empty());
}

#[test]
fn an_empty_prefix_names_the_option_that_allows_it() {
    let (_cluster, caller) = start();
    caller.check(&["pull", "app/", "out"], 1, "", "or add --allow-empty");
    caller.check(&["pull", "app/", "out", "--allow-empty"], 0, "0 files\n", "going on without keys");
}

fn save_template(caller: &Caller, text: &str) {
    write(caller.directory.join("web.conf.j2"), text);
}

#[test]
fn a_template_that_fails_leaves_the_good_file() {
    let (_cluster, caller) = start();
    let words = ["pull", "app/", "out", "--template", "web.conf.j2"];
    let good = "return 301 https://$host$request_uri; # blog\n";
    set(&caller, "app/name", "blog");
    save_template(&caller, "return 301 https://$host$request_uri; # {{ keys.name }}\n");
    caller.check(&words, 0, "created  web.conf\n1 file: 1 created\n", "");

    let mut pull = caller.start(&[&words[..], &["--watch", "--", "touch", "reloaded"]].concat());
    wait_until("the first pull", || caller.directory.join("reloaded").exists());
    set(&caller, "app/name", "x\nroot /;");
    expect_warning(&mut pull, "may put any text into this file (the key is app/name)");

    let endless = "{% for a in range(9999) %}{% for b in range(9999) %}{% endfor %}{% endfor %}";
    for (template, cause) in [("{{ keys.nmae }}", "undefined"), (endless, "too many steps")] {
        save_template(&caller, template);
        caller.check(&words, 1, "", cause);
    }
    assert_eq!(caller.wait_file("out/web.conf"), good);
}

#[test]
fn final_newlines_are_named_only_by_a_run_that_changes_the_file() {
    let (_cluster, caller) = start();
    save_template(&caller, "{{ keys.line | safe }}");
    let words = ["pull", "app/", "out", "--template", "web.conf.j2"];
    for line in ["one\n", "two\n"] {
        set(&caller, "app/line", line);
        let (_, output, errors) = caller.start(&words).end();
        assert!(errors.contains("ends with a newline"), "{output}{errors}");
        let (code, _, errors) = caller.start(&words).end();
        assert_eq!((code, errors.as_str()), (Some(0), ""));
    }
}

#[test]
fn a_template_warns_of_invalid_json_and_of_a_final_newline() {
    let (_cluster, caller) = start();
    set(&caller, "app/rules", "[22,]");
    set(&caller, "app/mode", "on\n");
    for (folder, condition, warning) in [
        ("json", "keys.rules | from_json([])", "the default of from_json for app/rules"),
        ("echo", "keys.mode == 'on'", "app/mode ends with a newline"),
    ] {
        save_template(&caller, &format!("{{{{ 'yes' if {condition} else 'no' }}}}\n"));
        let words = ["pull", "app/", folder, "--template", "web.conf.j2"];
        caller.check(&words, 0, "created  web.conf\n1 file: 1 created\n", warning);
        assert_eq!(caller.wait_file(&format!("{folder}/web.conf")), "no\n");
    }
}
