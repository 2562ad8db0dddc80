//! The page at `/` in a real browser: `scripts/check.sh browser`.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::process::Command;

use keva::secrets::{Secret, Token};
use serde_json::Value;

use crate::program::{append_config, write};
use support::browser::Browser;
use support::cluster::{Cluster, ClusterOptions, report, wait_until};
use support::http_client::HttpClient;

const HOSTILE: &str = "<img src=x onerror='document.title = \"run\"'>";
/// Helpers for scripts in the page. They act on what the user sees.
const HELPERS: &str = r"
    const text = (id) => byId(id).textContent;
    const linkOf = (name) => [...byId('names').querySelectorAll('a')].find((link) => link.textContent === name);
    const fill = (id, value) => { byId(id).value = value; byId(id).dispatchEvent(new Event('input')); };
    const button = (label) => document.querySelector(`#cluster button[aria-label='${label}']`);
    let question = null;
    let agrees = true;
    window.confirm = (text) => { question = text; return agrees; };
";

fn put(client: &mut HttpClient, key: &str, value: &str) {
    let path = format!("/v1/storage/key/{key}");
    assert_eq!(client.ask("PUT", &path, &[], value.as_bytes()).status, 200);
}

fn get(client: &mut HttpClient, key: &str) -> String {
    let answer = client.ask("GET", &format!("/v1/storage/key/{key}"), &[], b"");
    answer.text().to_owned()
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn keys_are_browsed_and_edited() {
    let Some(mut browser) = Browser::start() else {
        return report("SKIPPED: there is no chromium, so the page at / was NOT tried in a browser");
    };
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let position = cluster.others(leader)[0];
    let mut client = cluster.client(position);
    for (key, value) in [("app/colour", "blue"), ("app/deep/er", "1"), ("page", HOSTILE), ("%3Cimg%3E", "")] {
        put(&mut client, key, value);
    }
    browser.open(&format!("http://{}/", cluster.client_address(position)));
    browser.run(HELPERS);

    browser.wait(r"/^Writes: \d.*Reads: \d/.test(text('graphs'))");

    browser.wait(r"/^Keys4.*Memory of this node[\d.]+ MiB of \d/.test(text('figures'))");

    // The help opens beside the status, and its links leave the selection of keys alone.
    browser.run(r#"document.querySelector('#manual [href="/help/members"]').click()"#);
    browser.wait("document.activeElement.matches('#topic h1')");
    browser.run("document.querySelector('#topic nav a').click()");
    browser.wait("document.activeElement.matches('#topic h2') && location.href.endsWith('/')");

    // Navigates through the tree of keys.
    browser.wait("linkOf('app/') && linkOf('page') && linkOf('<img>') && true");
    browser.run("linkOf('app/').click()");
    browser.wait("linkOf('deep/') && linkOf('colour') && true");
    browser.run("linkOf('colour').click()");
    browser.wait("text('key') === 'app/colour' && text('value') === 'blue'");

    // Another client writes first.
    browser.run("byId('edit').click()");
    put(&mut client, "app/colour", "green");
    browser.run("fill('draft', 'red'); byId('editor').requestSubmit()");
    browser.wait("text('notice').startsWith('Not saved') && text('value') === 'green'");
    assert_eq!(get(&mut client, "app/colour"), "green");
    // A double click, and a third one when the node has answered.
    browser.run(
        "const plain = fetch;
        window.fetch = async (path, options) => {
            const answer = await plain(path, options);
            if (options?.method === 'PUT') setTimeout(() => draft && byId('editor').requestSubmit());
            return answer;
        };
        byId('editor').requestSubmit(); byId('editor').requestSubmit()",
    );
    browser.wait("text('notice') === 'Saved.' && text('value') === 'red' && byId('editor').hidden");
    assert_eq!(get(&mut client, "app/colour"), "red");

    // Changes by other clients appear at once.
    put(&mut client, "app/new", "1");
    put(&mut client, "app/colour", "white");
    browser.wait("linkOf('new') && text('value') === 'white' && text('notice') === 'Saved.'");
    browser.run("byId('delete').click()");
    browser.wait("question === 'Delete app/colour?' && text('notice') === 'Deleted.' && !linkOf('colour')");
    assert_eq!(get(&mut client, "app/colour"), "");

    // A value is shown as text, even if it looks like HTML.
    browser.run("linkOf('new').click(); fill('prefix', 'pa')");
    browser.wait("linkOf('page') && !linkOf('new')");
    browser.run("linkOf('page').click()");
    browser.wait("text('key') === 'page'");
    assert_eq!(browser.run("text('value')"), HOSTILE);
    assert_eq!(browser.run("document.title.startsWith('Keva') && !document.querySelector('img')"), true);

    // Indenting deeply nested JSON does not fill the memory.
    put(&mut client, "pages", &["[".repeat(10_000), "]".repeat(10_000)].concat());
    browser.wait("linkOf('pages') && true");
    browser.run("linkOf('pages').click()");
    browser.wait("text('value').startsWith('[\\n  [\\n    [')");
    assert_eq!(browser.run("text('value').length < 2000000"), true);
    browser.run("linkOf('page').click()");
    browser.wait("text('key') === 'page'");

    // The page still works after the leader is killed, and reports the failure.
    cluster.node(leader).kill();
    let names = (1..=3).map(|number| format!("host{number}")).collect::<Vec<_>>();
    let problem = format!("text('problems').startsWith('{} is down')", names[leader]);
    browser.wait(&format!("{problem} && text('summary').startsWith('degraded')"));
    put(&mut client, "page", "after");
    browser.wait("text('value') === 'after'");
    cluster.node(position).kill();
    browser.wait("!byId('gone').hidden");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn an_administrator_changes_the_cluster_after_a_question() {
    let Some(mut browser) = Browser::start() else {
        return report("SKIPPED: there is no chromium, so the page's buttons were NOT tried");
    };
    let (secret, web) = (Secret::random(), Token::random());
    let mut cluster = Cluster::create(&ClusterOptions::new(3).settings("secret_file = 'keva.secret'\n"));
    write(cluster.directory().join("keva.secret"), secret.to_text());
    let hash = web.hash();
    append_config(
        &cluster,
        &format!("[anonymous]\nread = ['']\n[[token]]\nname = 'web'\nsha256 = '{hash}'\nwrite = ['a']\n"),
    );
    cluster.start_all();
    let leader = cluster.leader();
    let [next, dead] = cluster.others(leader)[..] else { panic!("three nodes") };
    let [next_name, dead_name] = [next, dead].map(|position| format!("host{}", position + 1));
    let (transfer, remove) =
        (format!("button('Make leader: {next_name}')"), format!("button('Remove: {dead_name}')"));
    cluster.node(dead).kill();

    for (token, is_administrator) in [(web, false), (Token::root(&secret), true)] {
        browser.open(&format!("http://{}/", cluster.client_address(leader)));
        browser.run(HELPERS);
        browser.wait("document.querySelectorAll('[data-offer]').length === 2");
        assert_eq!(browser.run("byId('cluster').querySelector('button')"), Value::Null);
        // From now on, requests carry the token as if the user had typed it. Those for `/` do not: it needs none.
        browser.run(&format!(
            "var plain = fetch, writes = 0;
            window.fetch = (url, options) => {{
                if (options?.method) {{ writes += 1; options.headers = {{ Authorization: 'Bearer {}' }}; }}
                return plain(url, options);
            }};
            byId('log-in').click()",
            token.as_str()
        ));
        browser.wait("byId('log-in').hidden");
        assert_eq!(browser.run("byId('cluster').querySelector('button') !== null"), is_administrator);
    }

    browser.run(&format!("writes = 0; agrees = false; {transfer}.click(); {remove}.click()"));
    assert_eq!(browser.run(&format!("question.startsWith('Remove {dead_name} from') && !isChanging")), true);
    // The focus survives a refresh that changes the page.
    browser.run(&format!("{remove}.focus(); var before = text('problems')"));
    browser.wait("text('problems') !== before");
    assert_eq!(browser.run(&format!("document.activeElement === {remove} && writes === 0")), true);

    // What was asked no longer holds when the user agrees.
    browser.run(&format!(
        "agrees = true; {remove}.parentElement.dataset.question = 'Outdated?'; {remove}.click()"
    ));
    browser.wait("text('outcome').startsWith('Not removed: the cluster has changed') && writes === 0");
    // The node refuses.
    browser.run(&format!("{remove}.parentElement.dataset.node = 'other'; {remove}.click()"));
    browser.wait(r#"text('outcome').startsWith('Not removed: no node is called "other"')"#);

    browser.run(&format!("writes = 0; {transfer}.click(); {transfer}.click()"));
    browser.wait(&format!("text('outcome') === '{next_name} is now the leader.' && writes === 1"));
    assert_eq!(cluster.wait_leader(&[leader, next]), next);
    browser.wait(&format!("{remove} !== null"));
    browser.run(&format!("{remove}.click()"));
    browser.wait(&format!(
        "text('outcome') === '{dead_name} was removed.' && !text('cluster').includes('{dead_name}')"
    ));
}

const INSIDE: &str = "BROWSER_TEST_INSIDE";
/// Sets up a network namespace in which connections to the first address come from the second, as if from another host.
const TWO_HOSTS: &str = "ip link set lo up && ip addr add 10.99.0.1/32 dev lo && ip addr add 10.99.0.2/32 dev lo && \
                         ip route replace local 10.99.0.1 dev lo table local src 10.99.0.2 && exec \"$0\" \"$@\"";

/// The browser never asks for a password that it would send in plaintext.
#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_browser_on_another_host_is_redirected_to_https() {
    let name = "browser::a_browser_on_another_host_is_redirected_to_https";
    if std::env::var_os(INSIDE).is_none() {
        let inside = |program: &str, words: &[&str]| {
            let mut command = Command::new("unshare");
            command.args(["--user", "--map-root-user", "--net", "sh", "-c", TWO_HOSTS, program]).args(words);
            command.env(INSIDE, "1").status().is_ok_and(|status| status.success())
        };
        if !inside("true", &[]) {
            return report(&format!(
                "SKIPPED {name}: it may not make a network namespace, or ip (iproute2) is missing"
            ));
        }
        let program = std::env::current_exe().expect("this program has a path");
        let words = ["--ignored", "--exact", name, "--nocapture"];
        return assert!(inside(program.to_str().expect("a path as text"), &words), "see above");
    }
    let Some(mut browser) = Browser::start() else {
        return report(&format!("SKIPPED {name}: there is no chromium"));
    };
    let mut options = ClusterOptions::new(1).settings("secret_file = 'keva.secret'\n");
    options.ips = vec![Ipv4Addr::new(10, 99, 0, 1)];
    let mut cluster = Cluster::create(&options);
    let (secret, directory) = (Secret::random(), cluster.directory().to_owned());
    write(directory.join("keva.secret"), secret.to_text());
    cluster.node(0).start();
    wait_until("the node", || cluster.is_ready(0));
    let address = cluster.client_address(0);
    for path in ["/", "/help/api", "/metrics", "/v1/storage/keys?prefix=a%2F&limit=2"] {
        browser.open(&format!("http://{address}{path}"));
        browser.wait_address(&format!("https://{address}{path}"));
    }
    browser.open(&format!("https://keva:{}@{address}/", Token::root(&secret).as_str()));
    browser.wait("document.title === 'Keva: host1'");

    // If some keys need no token, the page is served over http:// as well, with a button to log in.
    cluster.node(0).kill();
    let mut file = OpenOptions::new().append(true).open(directory.join("keva.toml")).expect("it is there");
    file.write_all(b"[anonymous]\nread = ['public/']\n").expect("write the settings");
    cluster.start_node(0);
    browser.open(&format!("http://{address}/#public/"));
    browser.wait("document.title === 'Keva: host1' && !byId('log-in').hidden");
    browser.run("byId('log-in').click()");
    browser.wait_address(&format!("https://{address}/#public/"));
}
