//! Files and settings as editors, other systems and other languages write them. Keva either reads them like the clean file,
//! or names the cause and gives advice that works.

use std::fs;
use std::path::Path;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use keva::common::secrets::Secret;
use keva::common::secrets::certificate::server_certificate;

use crate::program::{read, write};
use support::cluster::{Cluster, ClusterOptions, report};
use support::disks::stop;
use support::launch;
use support::loopback::LoopbackAddress;

const CONFIG: &str = "secret_file = 'keva.secret'\n[[node]]\nidentity = 'host1'\naddress = '127.0.0.1'\nkeva_port = 8370\n\
                      user_port = 8380\n[access]\ncertificate_file = 'own.pem'\nkey_file = 'own.key'\n\
                      [[node]]\nidentity = 'host2'\naddress = '127.0.0.2'\nkeva_port = 8370\nuser_port = 8380\n";
const NODE: &str = "--config-file keva.toml --node-identity host1";
const CHECK_CONFIG: &str = "check-config --config-file keva.toml --node-identity host1";

/// How an editor saves a text.
type Form = (&'static str, fn(&str) -> Vec<u8>);
const FORMS: [Form; 5] = [
    ("byte-order mark", |text| ["\u{feff}", text].concat().into_bytes()),
    ("CRLF", |text| text.replace('\n', "\r\n").into_bytes()),
    ("byte-order mark and CRLF", |text| ["\u{feff}", &text.replace('\n', "\r\n")].concat().into_bytes()),
    ("UTF-16", |text| utf16(text, u16::to_le_bytes)),
    ("UTF-16, big-endian", |text| utf16(text, u16::to_be_bytes)),
];

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    ["\u{feff}", text].concat().encode_utf16().flat_map(bytes).collect()
}

/// Standard output if the program succeeds, and standard error if it fails.
fn keva(directory: &Path, words: &str) -> Result<String, String> {
    run(launch::keva().args(words.split(' ')), directory)
}

fn run(command: &mut Command, directory: &Path) -> Result<String, String> {
    let output = command.current_dir(directory).output().expect("the program starts");
    let [text, errors] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).expect("text"));
    if output.status.success() { Ok(text) } else { Err(errors) }
}

/// A directory with a configuration and all files that it names.
fn scratch() -> tempfile::TempDir {
    let directory = tempfile::tempdir().expect("a scratch directory");
    let secret = Secret::random();
    let (certificate, key) = server_certificate(&secret, vec!["host1".into()]);
    let secret = secret.to_text() + "\n";
    for (name, text) in
        [("keva.toml", CONFIG), ("keva.secret", &secret), ("own.pem", &certificate), ("own.key", &key)]
    {
        write(directory.path().join(name), text);
    }
    directory
}

/// Checks that every form of a file works like the clean one, or gets advice that works. Revisions may differ.
fn check_forms(directory: &Path, name: &str, words: &str) {
    let path = directory.join(name);
    let clean = read(&path);
    let expected = keva(directory, words).expect("the clean file is right");
    let expected = expected.replace(|sign: char| sign.is_ascii_digit(), "");
    for (form, change) in FORMS {
        write(&path, change(&clean));
        let result = keva(directory, words).or_else(|message| {
            let command = advised(&message, "with ").unwrap_or_else(|| panic!("{name}, {form}: {message}"));
            let command = format!("{command} < {name} > changed && mv changed {name}");
            run(launch::command("sh").args(["-c", &command]), directory).expect("the advice can be followed");
            keva(directory, words)
        });
        let result = result.map(|text| text.replace(|sign: char| sign.is_ascii_digit(), ""));
        assert_eq!(result.as_ref(), Ok(&expected), "{name}, {form}");
    }
    write(path, clean);
}

/// The part of a message after `word`, up to the next comma or the end of the line.
fn advised<'a>(message: &'a str, word: &str) -> Option<&'a str> {
    Some(message.split_once(word)?.1.split(['\n', ',']).next().unwrap_or_default())
}

#[test]
fn files_are_read_however_they_were_saved() {
    let scratch = scratch();
    for name in ["keva.toml", "keva.secret", "own.pem", "own.key"] {
        check_forms(scratch.path(), name, CHECK_CONFIG);
    }
    let pem = scratch.path().join("own.pem");
    write(&pem, format!("\n{}", read(&pem)).replace('\n', "\n  "));
    keva(scratch.path(), CHECK_CONFIG).expect("it may be indented");
    let mut cluster =
        Cluster::create(&ClusterOptions::new(1).settings("secret_file = 'keva.secret'\n[anonymous]\n"));
    let directory = cluster.directory().to_owned();
    keva(&directory, "secret keva.secret").expect("there is space");
    cluster.start_node(0);
    let endpoint = cluster.client_address(0);
    keva(&directory, "token --config-file keva.toml root root.access").expect("there is space");
    let access = format!("--access-file root.access --endpoint {endpoint}");
    keva(&directory, &format!("put a ü {access}")).expect("it works");
    check_forms(&directory, "root.access", &format!("get a {access}"));
    write(directory.join("txn"), "{\"if\":[{\"key\":\"a\",\"value\":\"ü\"}],\n\"then\":[]}\n");
    check_forms(&directory, "txn", &format!("txn txn {access}"));
    keva(&directory, &format!("backup saved {access}")).expect("it works");
    check_forms(&directory, "saved", &format!("restore saved --merge {access}"));
}

/// A right to `app/*` does not cover the keys that begin with `app/`.
#[test]
fn patterns_in_rights_get_a_hint() {
    let scratch = scratch();
    let (directory, hint) = (scratch.path(), "write 'app/' for all keys that begin with it");
    // The hint goes to standard error.
    let script = "keva token --config-file keva.toml web web.access --read 'app/*' 2>&1; test $? = 2";
    let said = run(launch::command("sh").args(["-c", script]), directory);
    assert!(said.as_ref().is_ok_and(|text| text.contains(hint)), "{said:?}");
    write(directory.join("keva.toml"), format!("{CONFIG}[anonymous]\nread = ['app/*']\n"));
    let said = keva(directory, CHECK_CONFIG);
    assert!(said.as_ref().is_ok_and(|text| text.contains(hint)), "{said:?}");
}

/// The text after "write" in a message is put into the line that the message names.
#[test]
fn advice_for_a_line_works() {
    let scratch = scratch();
    let path = scratch.path().join("keva.toml");
    for (line, slip, better) in [
        (7, "[limits]\nclient_connections = 1.000\n[access]", "client_connections = 1000"),
        (7, "[limits]\nmax_value_size = 64.000\n[access]", "max_value_size = 64000"),
    ] {
        let mut lines: Vec<String> = CONFIG.lines().map(str::to_owned).collect();
        lines.splice(line - 1..line, slip.split('\n').map(str::to_owned));
        write(&path, lines.join("\n"));
        let message = keva(scratch.path(), CHECK_CONFIG).expect_err(slip);
        let (origin, advice) =
            message.trim_end().split_once("write ").unwrap_or_else(|| panic!("{slip}: {message}"));
        assert_eq!(advice, better, "{message}");
        let number: usize = origin.split(':').nth(2).and_then(|text| text.parse().ok()).expect("a line");
        advice.clone_into(&mut lines[number - 1]);
        write(&path, lines.join("\n"));
        assert!(keva(scratch.path(), CHECK_CONFIG).is_ok(), "{message}");
    }
}

#[test]
fn a_file_that_is_no_text_is_refused_with_the_cause() {
    let scratch = scratch();
    let rows: [(&str, &[u8], &str); 7] = [
        ("keva.toml", b"\n# f\xfcr alle\n", "keva.toml:2: cannot read this line: it is not UTF-8"),
        ("keva.toml", b"\n#\0\n", "keva.toml:2: cannot read this line: it has a zero byte"),
        ("keva.toml", b"# all\r", "keva.toml:1: cannot read this line: it has a carriage return"),
        ("keva.secret", b"\0", "keva.secret:1: cannot read this line: it has a zero byte"),
        ("keva.secret", b"\r", "keva.secret:1: cannot read this line: it has a carriage return"),
        ("own.pem", b"\n\0\n", "own.pem:2: it has a zero byte"),
        ("own.key", b"\n\0\n", "own.key:2: it has a zero byte"),
    ];
    for (name, beginning, problem) in rows {
        let path = scratch.path().join(name);
        let clean = read(&path);
        write(&path, [beginning, clean.as_bytes()].concat());
        let message = keva(scratch.path(), CHECK_CONFIG).expect_err(problem);
        assert!(message.contains(problem), "{message}");
        write(&path, clean);
    }
}

/// `check-config` finds everything that would stop the node from starting.
#[test]
fn certificates_and_keys_are_checked_before_the_start() {
    let scratch = scratch();
    let directory = scratch.path();
    // The node binds its ports before it finds some of these faults.
    let address = LoopbackAddress::take();
    write(directory.join("keva.toml"), CONFIG.replace("127.0.0.1", &address.ip().to_string()));
    let [certificate, key] = ["own.pem", "own.key"].map(|name| read(directory.join(name)));
    let der = |pem: &str| {
        let lines = pem.lines().filter(|line| !line.starts_with('-'));
        BASE64.decode(lines.collect::<String>()).expect("it is base64")
    };
    let (_, other_key) = server_certificate(&Secret::random(), vec!["host1".into()]);
    let protected = key.replace("BEGIN PRIVATE", "BEGIN ENCRYPTED PRIVATE");
    let rows: &[(&str, &[u8], &str)] = &[
        ("own.pem", b"", "it must have a certificate in PEM format"),
        ("own.pem", key.as_bytes(), "it must have a certificate in PEM format"),
        ("own.pem", &der(&certificate), "the file is binary"),
        ("own.key", b"", "it must have a private key in PEM format"),
        ("own.key", certificate.as_bytes(), "it must have a private key in PEM format"),
        ("own.key", protected.as_bytes(), "without a password"),
        ("own.key", other_key.as_bytes(), "the key does not belong to the first certificate"),
        ("own.key", &der(&key), "the file is binary"),
    ];
    let has_openssl = Command::new("openssl").arg("version").output().is_ok();
    if !has_openssl {
        report("SKIPPED in part: there is no openssl, so its commands in messages were NOT tried");
    }
    for (name, bytes, problem) in rows {
        let good = fs::read(directory.join(name)).expect("it is there");
        write(directory.join(name), bytes);
        let message = keva(directory, CHECK_CONFIG).expect_err(problem);
        assert!(message.contains(name) && message.contains(problem), "{message}lacks {problem}");
        assert_eq!(keva(directory, NODE), Err(message.clone()), "the node says the same");
        if message.contains("binary") && has_openssl {
            let command = advised(&message, "convert other formats with ").expect("it names a command");
            let command = format!("{command} -in {name} -out converted && mv converted {name}");
            run(launch::command("sh").args(["-c", &command]), directory).expect("the advice can be followed");
            keva(directory, CHECK_CONFIG).expect("the advice works");
        }
        write(directory.join(name), good);
    }
    fs::create_dir(directory.join("other")).expect("there is space");
    write(directory.join("other/keva.id"), "format_version = 2\nidentity = 'host2'\n");
    for (words, problem) in [
        ("--log-level loud", "log level \"loud\" is unknown"),
        ("--working-directory .", "has files that are not Keva's"),
        ("--working-directory other", "belongs to the node \"host2\""),
    ] {
        let message = keva(directory, &format!("{CHECK_CONFIG} {words}")).expect_err(words);
        assert!(message.contains(problem), "{message}");
        assert_eq!(
            keva(directory, &format!("{NODE} {words}")).map_err(|text| text.contains(problem)),
            Err(true)
        );
    }
}

/// A single node is not renamed to a host name that is missing in the file, because it would then listen on other ports.
#[test]
fn a_single_node_keeps_the_table_of_its_name() {
    let mut cluster = Cluster::start(1);
    stop(&mut cluster, 0);
    keva(cluster.directory(), "secret keva.secret").expect("there is space");
    let words = "check-config --config-file keva.toml --secret-file keva.secret --join 127.0.0.1:1 --working-directory workdir1";
    let text = keva(cluster.directory(), words).expect("the file is right");
    assert!(text.contains(&cluster.client_address(0).to_string()), "{text}");
}

/// No shell expands or unquotes the variables of a container or a service.
#[test]
fn shell_syntax_in_variables_is_explained() {
    let scratch = scratch();
    let directory = scratch.path();
    let check = |variable: &str, value: &str| {
        let mut command = launch::keva();
        command.env("KEVA_NODE_IDENTITY", "host1").env(variable, value);
        command.args(["check-config", "--config-file", "keva.toml"]);
        run(command.env("HOME", directory), directory)
    };
    let data = directory.join("data").display().to_string();
    for (variable, value) in [
        ("KEVA_WORKING_DIRECTORY", format!("\"{data}\"")),
        ("KEVA_WORKING_DIRECTORY", format!("'{data}'")),
        ("KEVA_WORKING_DIRECTORY", format!("\u{201c}{data}\u{201d}")),
        ("KEVA_WORKING_DIRECTORY", format!("{data} # the data")),
        ("KEVA_WORKING_DIRECTORY", format!("{data} ")),
        ("KEVA_WORKING_DIRECTORY", format!("{data}\r")),
        ("KEVA_WORKING_DIRECTORY", "~/data".to_owned()),
        ("KEVA_NODE_IDENTITY", "\"host1\"".to_owned()),
        ("KEVA_LOG", "'info'".to_owned()),
    ] {
        let message = check(variable, &value).expect_err(&value);
        assert!(message.starts_with(&format!("keva: {variable} ")), "{message}");
        let better = message.trim_end().split_once("write ").expect("it gives advice").1;
        let result = check(variable, better).expect("the advice works");
        assert!(
            !variable.ends_with("DIRECTORY") || result.contains(&format!("data in {data}\n")),
            "{result}"
        );
    }
    let message = check("KEVA_WORKING_DIRECTORY", "${HOME}/data").expect_err("nothing replaces it");
    assert!(message.contains("write the whole path"), "{message}");
    // An older version may have created a directory with this name and stored data in it.
    fs::create_dir(directory.join("~")).expect("there is space");
    assert!(check("KEVA_WORKING_DIRECTORY", "~").is_ok_and(|text| text.contains("data in ~")));
}
