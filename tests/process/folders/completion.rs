//! Tab in the real shells, and what `keva completions` offers them.

use std::io::Write as _;
use std::net::TcpListener;
use std::process::Stdio;

use support::caller::Caller;
use support::cluster::{Cluster, ClusterOptions, report};
use support::launch;

use crate::bulk::start;
use crate::program::{keva, outcome, read, write};

/// How each shell starts without the user's settings, and the line that loads the script.
const SHELLS: [(&str, &str, &str); 3] = [
    ("bash", "--norc", "source <(keva completions bash)"),
    ("zsh", "-f", "bindkey -e; autoload compinit; compinit -uD; source <(keva completions zsh)"),
    ("fish", "--no-config", "keva completions fish | source"),
];
/// What the user types after the options, and the words that the shell then has.
const LINES: [(&str, &str); 9] = [
    ("get {} sh\tp\td\t", "shop/prod/db"),
    ("get {} --prefix=sho\t", "--prefix=shop/"),
    ("diff {} shop/ h\t", "hosts/"),
    ("get {} hosts/web:8\t", "hosts/web:80"),
    ("put {} a --if-ab\t", "--if-absent"),
    ("import {} my\t", "my $(touch run).env"),
    ("import {} ~/ho\t", "~/home.env"),
    ("get {} my\t", "my"),
    ("get {} odd/\t", "odd/"),
];

fn with_keys() -> (Cluster, Caller) {
    let keys = [
        "shop/prod/db",
        "shop/staging/db",
        "hosts/web:80",
        "odd/$(touch%20run)",
        "odd/%1B",
        "_services/backup/host1",
    ];
    start(&keys.map(|key| (key, "26h")))
}

/// The lines that bash would get for the last word. Without a timeout, a slow machine would give none.
fn offers(caller: &Caller, line: &str) -> String {
    let mut words = vec!["completions", "bash", "--", "keva"];
    words.extend(line.split(' '));
    let (code, output, errors) = outcome(&mut caller.keva(&words));
    assert_eq!((code, errors.as_str()), (0, ""), "{line}");
    output
}

#[test]
fn tab_completes_keys_options_and_files_in_each_shell() {
    let (_cluster, caller) = with_keys();
    write(caller.directory.join("my $(touch run).env"), "");
    write(caller.directory.join("home.env"), "");
    for (shell, options, setup) in SHELLS {
        if launch::command(shell).arg("--version").output().is_err() {
            report(&format!("SKIPPED: the completions of {shell}"));
            continue;
        }

        let mut input = format!("{setup}\n");
        for (number, (typed, _)) in LINES.iter().enumerate() {
            let typed = typed.replace("{}", &format!("--endpoint {} --timeout 4m", caller.endpoints));
            // Ctrl-A turns the completed line into a command that prints its words.
            input += &format!("keva {typed}\x01printf '%s\\n' >{shell}{number} \n");
        }
        let mut terminal = launch::command("script");
        terminal.args(["-qec", &format!("{shell} {options} -i"), "/dev/null"]).current_dir(&caller.directory);
        terminal
            .env("HOME", &caller.directory)
            .env("TERM", "dumb")
            .stdin(Stdio::piped())
            .stdout(Stdio::null());
        let mut child = terminal.spawn().expect("it is there");
        let mut keyboard = child.stdin.take().expect("it is piped");
        keyboard.write_all(format!("{input}exit\n").as_bytes()).expect("it reads");
        assert!(child.wait().expect("it ends").success(), "{shell}");

        for (number, (typed, expected)) in LINES.iter().enumerate() {
            let words = read(caller.directory.join(format!("{shell}{number}")));
            let expected = expected.replace('~', &caller.directory.to_string_lossy());
            assert_eq!(words.lines().last(), Some(&*expected), "{shell}: {typed:?}");
        }
    }
    assert!(!caller.directory.join("run").exists());
}

#[test]
fn keys_are_offered_folder_by_folder_and_options_only_after_a_dash() {
    let (_cluster, caller) = with_keys();
    assert_eq!(offers(&caller, "cp --timeout 4m "), "_services/\nhosts/\nodd/\nshop/\n");
    assert_eq!(offers(&caller, "--timeout 4m env hosts/ shop/"), "shop/prod/\nshop/staging/\n");
    assert_eq!(offers(&caller, "pull --timeout 4m a/ out --base shop/p"), "shop/prod/\n");
    assert_eq!(offers(&caller, "service pause --timeout 4m b"), "backup\n");
    assert_eq!(offers(&caller, "services --timeout 4m "), "backup\n");
    assert_eq!(offers(&caller, "grep --ke"), "--keys-only\n");
    assert_eq!(offers(&caller, "expo"), "export\n");
}

#[test]
#[cfg(feature = "tls")]
fn tokens_are_offered_only_with_a_file_that_the_line_names() {
    use crate::admin::access;

    let cluster = access::start(ClusterOptions::new(1));
    access::succeed(&cluster, "access add root");
    access::succeed(&cluster, "access add web --read app/");
    let directory = cluster.directory().to_owned();
    let caller = Caller { directory, ..Caller::new(&cluster, "unused") };

    for option in ["--access-file root.access", "--secret-file keva.secret"] {
        assert_eq!(offers(&caller, &format!("access remove --timeout 4m {option} w")), "web\n");
    }
    assert_eq!(offers(&caller, "access remove --timeout 4m w"), "");
}

#[test]
fn a_silent_node_gives_no_offer_and_no_message() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let endpoint = silent.local_addr().expect("it is bound").to_string();
    let directory = tempfile::tempdir().expect("a scratch directory");
    let mut command = keva(directory.path());
    command.args(["completions", "bash", "--", "keva", "get", "a"]).env("KEVA_ENDPOINT", endpoint);
    assert_eq!(outcome(&mut command), (0, String::new(), String::new()));
}
