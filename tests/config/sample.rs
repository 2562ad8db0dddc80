//! The sample file keva.toml is a manual, and must match the code.

use keva::common::config::{Config, LimitSettings, StorageSettings};

use crate::{good, parse};

fn sample() -> String {
    std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/keva.toml")).expect("the sample is there")
}

/// The sample's commented settings, uncommented.
fn uncommented(sample: &str) -> (String, Vec<String>) {
    let mut names = Vec::new();
    let lines = sample.lines().map(|line| match line.strip_prefix('#') {
        Some(setting) if setting.starts_with(|c: char| c.is_ascii_lowercase()) => {
            names.push(setting.split_once(" = ").expect("a setting has a value").0.to_owned());
            setting
        }
        _ => line,
    });
    let text = lines.collect::<Vec<_>>().join("\n");
    (text, names)
}

#[test]
fn sample_file_shows_the_defaults_and_every_setting() {
    let sample = sample();
    let config = good(&sample);
    let (text, names) = uncommented(&sample);
    // As the sample says, any `wait_time` turns early elections off.
    let sample = sample.replace("#wait_time = 3", "wait_time = 3");
    let wait_times = |config: &Config| config.nodes.iter().map(|node| node.wait_time_ms).collect::<Vec<_>>();
    assert_eq!(wait_times(&good(&sample)), wait_times(&config));
    assert_eq!(good(&text), good(&sample), "a commented default differs from the code's");
    // On a loopback address, an example can be equal to the default by chance.
    let on_network = |text: &str| {
        let text = text.replace("address = 'localhost'", "address = '192.0.2.11'");
        good(&format!("secret_file = 'keva.secret'\n{text}"))
    };
    assert_eq!(on_network(&text), on_network(&sample), "a commented default holds only for localhost");
    assert_eq!(config.limits, LimitSettings::default());
    assert_eq!(config.storage, StorageSettings::default());
    // Every setting that the parser knows is in the sample, and every optional one is commented out.
    let mut shown = 0;
    let examples = sample.lines().skip_while(|line| *line != "#   [anonymous]");
    let examples: Vec<&str> = examples.filter_map(|line| line.strip_prefix("#   ")).collect();
    let access = good(&format!("{sample}\n{}", examples.join("\n"))).access;
    assert_eq!((access.anonymous.is_some(), access.tokens.len()), (true, 1));
    for table in ["", "[[node]]\n", "[limits]\n", "[storage]\n", "[access]\n", "[anonymous]\n", "[[token]]\n"]
    {
        let message = parse(&format!("{table}qqqqqqqqqq = 1")).expect_err("there is no such setting");
        let known = message.split_once("there are ").expect("lists the known settings").1;
        for setting in known.split(", ") {
            let is_table = ["node", "limits", "storage", "access", "anonymous", "token"].contains(&setting);
            let is_in_example = ["[anonymous]\n", "[[token]]\n"].contains(&table);
            let is_required = ["identity", "address", "keva_port", "user_port"].contains(&setting);
            let has_no_default =
                ["cluster", "secret_file", "certificate_file", "key_file", "memory_max"].contains(&setting);
            let depends_on_address = ["bind_address", "user_bind_address"].contains(&setting);
            let found = if is_table {
                sample.contains(&format!("[{setting}]"))
            } else if is_in_example {
                examples.iter().any(|line| line.starts_with(&format!("{setting} = ")))
            } else if has_no_default || depends_on_address {
                sample.contains(&format!("# Example: {setting} = "))
            } else {
                names.iter().any(|name| name == setting) != is_required
                    && text.contains(&format!("\n{setting} = "))
            };
            assert!(found, "the sample lacks {setting}");
            shown += 1;
        }
    }
    assert_eq!(shown, 9 + 9 + 8 + 2 + 2 + 2 + 4 + 2, "settings were lost on the way");
}

#[test]
fn sample_file_is_the_default_cluster_of_three() {
    let config = good(&sample());
    let one = Config::one_node("host1").expect("a good identity");
    assert_eq!(config.nodes.len(), 3);
    assert_eq!(config.nodes[0], one.nodes[0], "a node without a file is the first node of the sample");
    assert!(
        config.nodes.iter().all(|node| node.is_loopback() && node.keva_port > 1023 && node.user_port > 1023)
    );
}
