//! Configuration files: what is accepted, the message for each broken rule, and the accuracy of the sample file.

mod sample;
mod units;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;

use keva::common::config::{Config, LimitSettings, NodeArguments, NodeConfig, Settings, StorageSettings};
use keva::common::limits;
use keva::common::secrets::Keyring;
use keva::tools::Invocation;

/// The configuration file of the original Keva's manual.
const ORIGINAL: &str = include_str!("../support/original.toml");
/// Two valid nodes. Tests break the file by replacing a part.
const GOOD: &str = "\
cluster = 'test'
[[node]]
identity = 'host1'
address = '10.0.0.1'
keva_port = 8370
user_port = 8380
wait_time = 3
[[node]]
identity = 'host2'
address = '10.0.0.2'
keva_port = 8370
user_port = 8380
wait_time = 3
";

fn parse(text: &str) -> Result<Config, String> {
    Config::parse(text, Path::new("keva.toml"))
}

fn good(text: &str) -> Config {
    parse(text).unwrap_or_else(|error| panic!("{error}\nin\n{text}"))
}

/// The message for `GOOD` with `from` replaced by `to`.
fn spoiled(from: &str, to: &str) -> String {
    assert!(GOOD.contains(from), "nothing to replace: {from}");
    let text = GOOD.replacen(from, to, 1);
    parse(&text).expect_err(&format!("this must be refused:\n{text}"))
}

#[test]
fn original_file_loads_verbatim() {
    let config = good(ORIGINAL);
    let read: Vec<_> = config
        .nodes
        .iter()
        .map(|node| (node.identity.as_str(), node.keva_port, node.user_port, node.wait_time_ms))
        .collect();
    assert_eq!(read, [("host1", 370, 380, 5_000), ("host2", 371, 381, 4_000), ("host3", 372, 382, 3_000)]);
    assert!(config.nodes.iter().all(|node| node.bind_addresses == [IpAddr::V4(Ipv4Addr::LOCALHOST)]));
}

/// The most likely mistake in TOML.
#[test]
fn a_node_table_in_single_brackets_is_explained() {
    let error = parse("\n[node]\nidentity = 'host1'\n").expect_err("it is no list of nodes");
    assert!(error.contains("keva.toml:2:") && error.contains("[[node]], with two brackets"), "{error}");
}

#[test]
fn common_mistakes_are_explained() {
    let address = "address = '10.0.0.1'";
    let cases: &[(&str, &str, &str)] = &[
        (address, "address = box.example", "keva.toml:4: string values must be quoted"),
        (address, "address = \u{201c}10.0.0.1\u{201d}", "this line has the typographic quote \u{201c}"),
        (address, "address =\u{a0}'10.0.0.1'", "this line has the invisible character U+00A0"),
        (address, "addr\u{200b}ess = '10.0.0.1'", "this line has the invisible character U+200B"),
        ("[[node]]", "[node]", "two brackets on each side"),
        ("[[node]]", "[[node]", "two brackets on each side"),
        ("cluster = 'test'", "[token]", "each token begins with [[token]]"),
        (address, "cluster = 'test'", ":4: cluster belongs at the top of the file, before the first table"),
        (address, "max_value_size = 1", ":4: max_value_size belongs below [limits]"),
        ("cluster = 'test'", "wait_time = 3", ":1: wait_time belongs below [[node]]"),
        ("cluster = 'test'", "[limits]\nsegment_size = 1", ":2: segment_size belongs below [storage]"),
        ("cluster = 'test'", "host_names = ['keva.lan']", ":1: host_names belongs below [access]"),
    ];
    for (from, to, part) in cases {
        let message = spoiled(from, to);
        assert!(
            message.contains(part) && !message.contains('\n'),
            "for {to}\nthe message\n  {message}\nlacks\n  {part}"
        );
    }
    let all = parse(&GOOD.replace("[[node]]", "[node]")).expect_err("two tables with one name");
    assert!(all.contains("two brackets on each side"), "{all}");
}

/// Pairs of a text and the parts that the message about it must have.
type Cases<'a> = &'a [(&'a str, &'a [&'a str])];

/// Puts each text in the place of `from` in a valid file.
fn check_messages(from: &str, cases: Cases) {
    for (to, parts) in cases {
        let message = spoiled(from, to);
        assert!(!message.contains('\n'), "more than one line: {message}");
        for part in *parts {
            assert!(message.contains(part), "for {to}\nthe message\n  {message}\nlacks\n  {part}");
        }
    }
}

#[test]
fn wrong_identities_are_explained() {
    let long_identity = format!("identity = '{}'", "x".repeat(256));
    let cases: Cases = &[
        ("identity = ''", &["keva.toml:3: node 1 in the file: identity is empty; give"]),
        (&long_identity, &["keva.toml:3:", "256 bytes", "to 255 at most"]),
        ("identity = 'a b'", &["keva.toml:3:", "'a b' contains ' '", "use letters, digits"]),
        ("identity = 'a\\tb'", &["keva.toml:3:", "contains '\\\\'"]),
        ("identity = 'hôst'", &["'hôst' contains 'ô'"]),
        ("identity = 7", &["keva.toml:3:", "expected a string"]),
        (
            "",
            &["keva.toml:2: node 1 in the file: identity is missing; add a line such as identity = 'host1'"],
        ),
        ("identity = 'host2'", &["keva.toml:9: node host2:", "line 3 has the same identity", "its own"]),
    ];
    check_messages("identity = 'host1'", cases);
}

#[test]
fn wrong_addresses_are_explained() {
    let address = "address = '10.0.0.1'";
    let cases: Cases = &[
        ("", &["keva.toml:2: node host1: address is missing; add a line"]),
        ("address = '0.0.0.0'", &["keva.toml:4: node host1:", "'0.0.0.0' is a wildcard", "bind_address"]),
        ("address = '::'", &["is a wildcard", "bind_address"]),
        ("address = '*'", &["is a wildcard", "bind_address"]),
        ("address = '::ffff:0.0.0.0'", &["is a wildcard"]),
        ("address = '0.0.0.1'", &["is a wildcard"]),
        ("address = '224.0.0.1'", &["means many hosts"]),
        ("address = 'ff02::1'", &["means many hosts"]),
        ("address = '255.255.255.255'", &["means many hosts"]),
        ("address = '10.0.0.1:8370'", &["port or brackets; ports go into keva_port and user_port"]),
        ("address = 'http://box'", &["ports go into keva_port"]),
        ("address = '[::1]'", &["port or brackets"]),
        ("address = ''", &["'' is neither an IP address nor a host name"]),
        ("address = '10.0.0.256'", &["'10.0.0.256' is neither"]),
        ("address = 'a..b'", &["is neither"]),
        ("address = 'my host'", &["is neither"]),
        ("address = '-box'", &["is neither"]),
        (
            &format!("{address}\nbind_address = 'eth0'"),
            &["keva.toml:5: node host1: bind_address 'eth0' is not an IP", "0.0.0.0"],
        ),
    ];
    check_messages(address, cases);
}

#[test]
fn wrong_ports_are_explained() {
    let cases: Cases = &[
        ("", &["node host1: keva_port is missing; add a line such as keva_port = 8370"]),
        ("keva_port = 0", &["keva.toml:5: node host1: keva_port '0' is out of range; use 1 to 65535"]),
        ("keva_port = 65536", &["'65536' is out of range; use 1 to 65535"]),
        ("keva_port = -1", &["'-1' is out of range; use 1 to 65535"]),
        ("keva_port = '99999999999999999999999'", &["is out of range; use 1 to 65535"]),
        ("keva_port = 'http'", &["'http' is not a number", "use 1 to 65535"]),
        ("keva_port = ''", &["'' is not a number"]),
        ("keva_port = '+80'", &["'+80' is not a number"]),
        ("keva_port = 80.5", &["'80.5' is not a number"]),
        ("keva_port = true", &["keva.toml:5:", "boolean", "expected a number or a number in quotes"]),
        ("keva_port = [1]", &["keva.toml:5:", "expected a number"]),
        (
            "keva_port = 8380",
            &[
                "keva.toml:6: node host1: user_port 8380 is already the keva_port of host1 at 10.0.0.1; use another",
            ],
        ),
        ("keva_prot = 8370", &["keva.toml:5: unknown setting 'keva_prot'; did you mean keva_port?"]),
        ("keva-port = 8370", &["did you mean keva_port?"]),
        ("KEVA_PORT = 8370", &["did you mean keva_port?"]),
        ("colour = 'red'", &["keva.toml:5: unknown setting 'colour'; there are identity, address"]),
        ("keva_port = 1\nkeva_port = 2", &["keva.toml:6:", "duplicate key"]),
    ];
    check_messages("keva_port = 8370", cases);
    check_messages("user_port = 8380", &[("", &["node host1: user_port is missing"])]);
}

#[test]
fn a_wait_time_counts_as_set_even_if_it_is_the_default() {
    let scratch = tempfile::tempdir().expect("there is space");
    let path = scratch.path().join("keva.toml");
    std::fs::write(&path, GOOD.replacen("wait_time", "#wait_time", 1)).expect("there is space");
    let config = Config::read(Some(&path)).expect("it was written");
    assert!(config.nodes[0].may_suspect);
    assert!(!config.nodes[1].may_suspect);
    assert!(NodeConfig::anywhere("joining").may_suspect);
}

#[test]
fn wrong_wait_times_are_explained() {
    let cases: Cases = &[
        ("wait_time = 0", &["keva.toml:7: node host1: wait_time '0' is out of range; use 50ms to 5m"]),
        ("wait_time = '0.049'", &["'0.049' is out of range; use 50ms to 5m"]),
        ("wait_time = 300.001", &["is out of range; use 50ms to 5m"]),
        ("wait_time = -3", &["'-3' is out of range"]),
        ("wait_time = -0.5", &["'-0.5' is out of range"]),
        ("wait_time = '1.0005'", &["'1.0005' is finer than", "use 50ms to 5m"]),
        ("wait_time = 'soon'", &["'soon' is not a number with a known unit; use 50ms to 5m"]),
        ("wait_time = nan", &["'NaN' is not a number"]),
        ("wait_time = inf", &["is not a number"]),
        ("wait_time = '5 parsecs'", &["'5 parsecs' is not a number with a known unit"]),
    ];
    check_messages("wait_time = 3", cases);
}

#[test]
fn other_wrong_settings_are_explained() {
    let cases: Cases = &[
        ("cluster = ''", &["keva.toml:1: cluster is empty"]),
        ("cluster = 'a/b'", &["keva.toml:1: cluster 'a/b' contains '/'"]),
        (
            "trusted_network = true\nsecret_file = 'x'",
            &["keva.toml:1: trusted_network is for clusters without a secret"],
        ),
        #[cfg(feature = "tls")]
        ("[access]\nkey_file = 'a'", &["keva.toml:2: certificate_file and key_file belong together"]),
        ("[[token]]\nname = 'a'", &["keva.toml:1: a [[token]] needs name and sha256"]),
        ("[[token]]\nname = 'a'\nsha256 = 'keva_a'", &["keva.toml:3: sha256 must be 64 hexadecimal digits"]),
        ("[[token]]\nname = 'root'\nsha256 = ''", &["keva.toml:2: there is another token root"]),
        ("[[token]]\nname = 'a b'\nsha256 = ''", &["keva.toml:2: name 'a b' contains ' '"]),
        ("[anonymous]\nraed = ['a']", &["keva.toml:2: unknown setting 'raed'; there are read, write"]),
        ("clustre = 'test'", &["keva.toml:1: unknown setting 'clustre'; did you mean cluster?"]),
        (
            "[access]\nhost_names = ['keva.lan', 'http://keva.lan']",
            &["keva.toml:2: 'http://keva.lan' in host_names is not a host name", "without http:// and port"],
        ),
        ("[limit]", &["keva.toml:1: unknown setting 'limit'; did you mean limits?"]),
        ("[limits]\nmax_value = '1MiB'", &["keva.toml:2: unknown setting 'max_value'"]),
        (
            "[limits]\nmax_value_size = 0",
            &["keva.toml:2: max_value_size '0' is out of range; use 1B to 16MiB"],
        ),
        ("[limits]\nmax_value_size = '17MiB'", &["use 1B to 16MiB"]),
        ("[limits]\nmax_value_size = '1MB'", &["'1MB' has an ambiguous unit: write KiB, MiB"]),
        ("[limits]\nclient_connections = 0", &["client_connections '0' is out of range; use 1 to 65536"]),
        ("[limits]\nrequest_timeout = 0", &["request_timeout '0' is out of range; use 10ms to 5m"]),
        ("[limits]\nidle_timeout = '2h'", &["idle_timeout '2h' is out of range; use 100ms to 1h"]),
        ("[limits]\nhead_timeout = 0", &["head_timeout '0' is out of range"]),
        ("[limits]\nstall_timeout = 0", &["stall_timeout '0' is out of range"]),
        (
            "[limits]\nhistory_size = '63KiB'",
            &["keva.toml:2: history_size '63KiB' is out of range; use 64KiB to 1GiB"],
        ),
        ("[limits]\nhistory_size = '2GiB'", &["history_size '2GiB' is out of range; use 64KiB to 1GiB"]),
        (
            "[storage]\nsegment_size = '1KiB'",
            &["keva.toml:2: segment_size '1KiB' is out of range; use 1MiB to 256MiB"],
        ),
        (
            "[storage]\nsegment_size = 1048577",
            &["segment_size '1048577' is out of range; use a multiple of 4KiB"],
        ),
        (
            "[storage]\nsnapshot_log_size = '1000KiB'",
            &["keva.toml:2: snapshot_log_size '1000KiB' is out of range; use 1MiB to 64GiB"],
        ),
        ("[storage]\nsnapshot_log_size = '65GiB'", &["snapshot_log_size '65GiB' is out of range"]),
        (
            "[storage]\nsnapshot_log_size = '8M'",
            &["snapshot_log_size '8M'", "ambiguous unit", "use 1MiB to 64GiB"],
        ),
        ("cluster = ", &["keva.toml:1:"]),
    ];
    check_messages("cluster = 'test'", cases);
    check_messages("[[node]]", &[("[node]", &["keva.toml:"])]);
}

#[test]
fn node_list_is_neither_empty_nor_too_long() {
    let message = started(&["cluster = 'x'"], &[]).expect_err("no nodes");
    assert!(message.contains("keva.toml: no nodes; add a [[node]] table"), "{message}");
    let copies = GOOD.replace("wait_time = 3", "votes = false");
    let message = started(&[&copies], &[]).expect_err("no voter");
    assert!(message.contains("keva.toml: no node votes"), "{message}");
    let nodes = |count: usize| -> String {
        (0..count)
            .map(|i| {
                format!("[[node]]\nidentity='n{i}'\naddress='10.0.0.{}'\nkeva_port=1\nuser_port=2\n", i + 1)
            })
            .collect()
    };
    let message = parse(&nodes(limits::NODES_MAX + 1)).expect_err("too many nodes");
    assert!(message.contains(":46: 10 nodes; a cluster has at most 9"), "{message}");
    for count in 1..=limits::NODES_MAX {
        assert_eq!(good(&nodes(count)).nodes.len(), count, "even counts are fine");
    }
}

#[test]
fn ports_are_compared_per_address() {
    // Two spellings of one address.
    for address in ["localhost", "LOCALHOST.", "127.0.0.1", "::ffff:127.0.0.1"] {
        let text = GOOD.replace("10.0.0.1", "127.0.0.1").replace("10.0.0.2", address);
        let message = parse(&text).expect_err("the ports are taken");
        let part =
            "node host2: keva_port 8370 is already the keva_port of host1 at 127.0.0.1; use another port";
        assert!(message.contains(part), "{address}: {message}");
    }
    let text = GOOD.replace("10.0.0.1", "Box.example").replace("10.0.0.2", "box.EXAMPLE.");
    assert!(
        parse(&text).expect_err("the same name").contains("already the keva_port of host1 at box.example")
    );
    // A keva_port against a user_port of another node.
    let text = GOOD.replace("10.0.0.2", "10.0.0.1").replacen("keva_port = 8370", "keva_port = 8390", 1);
    let message = parse(&text).expect_err("the user ports are equal");
    assert!(message.contains("user_port 8380 is already the user_port of host1"), "{message}");
    // The same port on two addresses of one host is fine.
    good(&GOOD.replace("10.0.0.1", "127.0.0.1").replace("10.0.0.2", "127.0.0.2"));
}

#[test]
fn default_listening_addresses() {
    let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
    let all_v4 = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
    let all_v6 = IpAddr::V6(Ipv6Addr::UNSPECIFIED);
    let cases: &[(&str, &[IpAddr], &str)] = &[
        ("localhost", &[loopback], "127.0.0.1:8380"),
        ("127.0.0.1", &[loopback], "127.0.0.1:8380"),
        ("127.1.2.3", &[IpAddr::V4(Ipv4Addr::new(127, 1, 2, 3))], "127.1.2.3:8380"),
        ("::1", &[IpAddr::V6(Ipv6Addr::LOCALHOST)], "[::1]:8380"),
        ("192.168.1.11", &[all_v4], "192.168.1.11:8380"),
        ("fd00::11", &[all_v6], "[fd00::11]:8380"),
        ("box.example", &[all_v6, all_v4], "box.example:8380"),
        ("my_box", &[all_v6, all_v4], "my_box:8380"),
    ];
    for (address, bind_addresses, client_address) in cases {
        let node = good(&GOOD.replacen("10.0.0.1", address, 1)).nodes.remove(0);
        assert_eq!(node.bind_addresses, *bind_addresses, "{address}");
        assert_eq!(node.client_address(), *client_address);
        assert_eq!(node.is_loopback(), bind_addresses[0].is_loopback(), "{address}");
    }
    for (bind_address, ip) in
        [("0.0.0.0", all_v4), ("10.0.0.1", "10.0.0.1".parse().unwrap()), ("localhost", loopback)]
    {
        let text = GOOD.replacen("keva_port", &format!("bind_address = '{bind_address}'\nkeva_port"), 1);
        assert_eq!(good(&text).nodes[0].bind_addresses, [ip]);
    }
}

#[test]
fn settings_are_read() {
    let config = good(&format!(
        "{GOOD}
        [limits]
        max_value_size = '512KiB'
        client_connections = '7'
        request_timeout = 2.5
        idle_timeout = '1h'
        head_timeout = '250ms'
        stall_timeout = 9
        history_size = '64KiB'
        memory_max = '1GiB'
        [storage]
        segment_size = '1MiB'
        snapshot_log_size = '1.5GiB'"
    ));
    let limits = LimitSettings {
        value_bytes_max: 512 << 10,
        client_connections_max: 7,
        request_timeout_ms: 2_500,
        idle_timeout_ms: 3_600_000,
        head_timeout_ms: 250,
        stall_timeout_ms: 9_000,
        recent_changes_bytes: 64 << 10,
        memory_bytes_max: Some(1 << 30),
    };
    assert_eq!(config.limits, limits);
    assert_eq!(config.storage, StorageSettings { segment_bytes: 1 << 20, snapshot_log_bytes: 3 << 29 });
    assert_eq!(config.cluster.as_deref(), Some("test"));
}

// A node that other hosts can reach does not start unprotected, and says what to do.
#[test]
fn open_nodes_need_a_secret() {
    let settings = |change: &dyn Fn(String) -> String| started(&[&change(GOOD.to_owned())], &[]);
    let top = |line: &'static str| move |text: String| format!("{line}\n{text}");
    let locally = |text: String| text.replace("user_port", "user_bind_address = '127.0.0.1'\nuser_port");
    let refused = |change: &dyn Fn(String) -> String, word: &str| {
        let problem = settings(change).expect_err(word);
        assert!(problem.contains(word), "{problem}");
    };
    refused(
        &|text| text,
        "node host1 listens on 0.0.0.0 without a secret, so any host that reaches it could change all data; run keva secret",
    );
    refused(&locally, "node host1 listens on 0.0.0.0");
    let alone = |text: String| text.replace("user_port", "bind_address = '127.0.0.1'\nuser_port");
    assert!(settings(&alone).is_ok());
    refused(
        &|text| alone(text) + "\n[anonymous]\n",
        "node host1 asks for tokens, but any user of this host could join",
    );
    refused(&top("secret_file = 'other.secret'"), "other.secret: cannot read the secret");
    let guards = |settings: &Settings| settings.config.checks_tokens();
    let trusting = settings(&top("trusted_network = true")).expect("the operator says so");
    assert!(!guards(&trusting) && trusting.config.secrets.is_empty());
    let local = settings(&|text| top("secret_file = 'keva.secret'")(locally(text))).expect("it has a secret");
    assert!(
        guards(&local) && !local.config.secrets.is_empty() && local.hints.is_empty(),
        "{:?}",
        local.hints
    );
    let plain = "secret_file = 'keva.secret'\naccess.plain_http = true";
    let open = settings(&top(plain)).expect("it has a secret");
    assert!(guards(&open));
}

/// The arguments of a command line that starts a node.
fn node_arguments(words: &[&str]) -> NodeArguments {
    match Invocation::read(words.iter().map(Into::into)).expect("it is valid") {
        Invocation::Node(arguments) => *arguments,
        Invocation::Command(command) => panic!("{command:?} starts no node"),
    }
}

/// The settings with which a node starts. `owner` is the name in its working directory.
fn settings_of(arguments: &NodeArguments, owner: Option<String>) -> Result<Settings, String> {
    let file = Config::read(arguments.config_file.as_deref())?;
    Settings::from_file(arguments, &file, owner)
}

#[test]
fn a_single_node_uses_the_secret_that_it_is_given() {
    let scratch = tempfile::tempdir().expect("there is space");
    let secret = scratch.path().join("keva.secret");
    Keyring::write_new(&secret, false).expect("there is space");
    let alone = node_arguments(&["keva"]);
    let arguments = NodeArguments { secret_file: Some(secret), ..alone };
    assert!(settings_of(&arguments, None).expect("it is valid").config.checks_tokens());
}

/// The settings of host1: from a file, if there is one, with keva.secret beside it, and with these hosts to join.
fn started(file: &[&str], join: &[&str]) -> Result<Settings, String> {
    let scratch = tempfile::tempdir().expect("there is space");
    let (path, secret) = (scratch.path().join("keva.toml"), scratch.path().join("keva.secret"));
    Keyring::write_new(&secret, false).expect("there is space");
    std::fs::write(&path, file.concat()).expect("there is space");
    let arguments = NodeArguments {
        config_file: (!file.is_empty()).then_some(path),
        node_identity: Some("host1".into()),
        join: join.iter().map(ToString::to_string).collect(),
        secret_file: file.is_empty().then_some(secret),
        host_names: Vec::new(),
        working_directory: "w".into(),
        log_level: "info".into(),
    };
    settings_of(&arguments, None)
}

/// A node that tried to join, and found no cluster yet, keeps its name when it starts alone.
#[test]
fn a_single_node_takes_the_name_in_its_directory() {
    let alone = node_arguments(&["keva"]);
    let name = |owner: Option<&str>| settings_of(&alone, owner.map(Into::into)).map(|it| it.node.identity);
    assert_eq!([name(None), name(Some("pi1"))], [Ok("host1".into()), Ok("pi1".into())]);
}

/// An operator who gives a node a secret, in the file or by a flag, does not want it unprotected.
#[test]
fn a_trusted_network_has_no_secret() {
    let scratch = tempfile::tempdir().expect("there is space");
    let (path, secret) = (scratch.path().join("keva.toml"), scratch.path().join("keva.secret"));
    Keyring::write_new(&secret, false).expect("there is space");
    std::fs::write(&path, ["trusted_network = true\n", GOOD].concat()).expect("there is space");
    assert!(Config::from_files(Some(&path), None).is_ok());
    // The flag overrides the secret file in keva.toml, which need not exist.
    let other = scratch.path().join("other.toml");
    std::fs::write(&other, ["secret_file = 'missing.secret'\n", GOOD].concat()).expect("there is space");
    let config = Config::from_files(Some(&other), Some(&secret)).expect("it has a secret");
    assert_eq!(config.secret_file, Some(secret.clone()));
    let problem = Config::from_files(Some(&path), Some(&secret)).expect_err("they contradict one another");
    assert!(problem.contains("trusted_network is for clusters without a secret"), "{problem}");
}

// A node that joins needs neither a file nor a table of its own; it uses them if they are there.
#[test]
fn a_node_that_joins() {
    let hosts = ["host1", "192.0.2.2:9000", "[::1]"];
    let contacts = [("host1".into(), 8370), ("192.0.2.2".into(), 9000), ("::1".into(), 8370)];
    for (file, address, ports) in [
        (&[][..], "0.0.0.0", (8370, 8380)),
        (&["secret_file = 'keva.secret'"], "0.0.0.0", (8370, 8380)),
        (&["trusted_network = true\n", GOOD], "10.0.0.1", (8370, 8380)),
    ] {
        let Settings { node, config, .. } = started(file, &hosts).expect("all is there");
        assert_eq!((node.identity.as_str(), node.address.as_str()), ("host1", address));
        assert_eq!((node.keva_port, node.user_port), ports);
        assert_eq!(
            (config.contacts, config.nodes),
            (contacts.to_vec(), vec![node]),
            "the other tables are ignored"
        );
    }
    let of_others = GOOD.replace("'host1'", "'host7'");
    let slip = started(&["trusted_network = true\n", &of_others], &hosts).expect("it may be meant").hints;
    assert!(slip[0].contains("no [[node]] table for 'host1'"), "{slip:?}");
    let open = started(&["cluster = 'x'"], &hosts).expect_err("no secret");
    assert!(open.contains("add --secret-file keva.secret"), "{open}");
    let bare = node_arguments(&["keva", "--join", "host1"]);
    let open = settings_of(&bare, None).expect_err("no secret");
    assert!(open.starts_with("--join needs the cluster's secret"), "{open}");
    for bad in ["", "host1:x", "host1:0", "a b", "[::1"] {
        let problem = started(&[], &["host2", bad]).expect_err(bad);
        assert!(problem.contains("--join") && problem.contains("write host or host:port"), "{problem}");
    }
}
