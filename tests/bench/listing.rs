//! Listing, counting and deleting very many keys, and what other clients notice of it.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::Options;
use super::generator::{Keys, Kind, Outcome, Plan, run_without_errors};
use super::growth::fill_plan;
use super::report::wait_while_making;
use super::table::{Table, microseconds, seconds};
use support::http_client::HttpClient;

/// Connections of the other clients.
const OTHER_CONNECTIONS: usize = 4;
/// The other clients' load runs in slices, until the measured work has ended.
const SLICE: Duration = Duration::from_millis(200);
/// No single request may take longer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const TEXT: &str = "text/plain";
const JSON: &str = "application/json";
/// The ways of asking for pages: the media type, and the query.
const FORMS: [(&str, &str); 5] = [
    (TEXT, "limit=1000"),
    (TEXT, "limit=10000"),
    (JSON, "limit=1000"),
    (JSON, "limit=10000"),
    (JSON, "limit=10000&values"),
];

/// Measures a single node, and then the leader of three.
pub fn listing(options: &Options) {
    for nodes in [1, 3] {
        let mut cluster = options.cluster(nodes, "");
        run_without_errors(&fill_plan(options, &cluster));
        let position = cluster.leader();
        let leader = cluster.client_address(position);
        wait_while_making(leader);

        let title = format!(
            "{} keys with {} bytes at the leader of {nodes}, and the writes of other clients meanwhile",
            options.keys, options.key_value_bytes
        );
        measure_all(options, leader, &title);
    }
}

fn measure_all(options: &Options, node: SocketAddr, title: &str) {
    let load = options.plan(vec![node], Kind::Write, Keys::Own);
    let others = Plan { connections: OTHER_CONNECTIONS, duration: SLICE, ..load };
    let mut client = HttpClient::new(node).with_timeout(REQUEST_TIMEOUT);
    let mut table = Table::new(title, &["", "takes", "writes per second", "p50", "p99", "max"]);

    let pause = Duration::from_secs(options.seconds);
    table.row(measure("nothing", &others, || std::thread::sleep(pause)));
    for (media_type, query) in FORMS {
        let name = format!("list as {media_type}, {query}");
        table.row(measure(&name, &others, || list_all(&mut client, media_type, query)));
    }
    for (name, method, query) in [("count", "GET", "count"), ("delete", "DELETE", "timeout=2m")] {
        let target = format!("/v1/storage/keys?prefix=bench/&{query}");
        table.row(measure(name, &others, || assert_eq!(client.ask(method, &target, &[], b"").status, 200)));
    }
    table.print();
}

/// Does the work while other clients write, and returns a row of the table.
fn measure(name: &str, others: &Plan, work: impl FnOnce() + Send) -> Vec<String> {
    let mut writes = Outcome::default();
    let took = std::thread::scope(|scope| {
        let worker = scope.spawn(|| {
            let start = Instant::now();
            work();
            start.elapsed()
        });
        while writes.latencies.is_empty() || !worker.is_finished() {
            let slice = run_without_errors(others);
            writes.elapsed += slice.elapsed;
            writes.latencies.extend(slice.latencies);
        }
        worker.join().expect("the work does not fail")
    });
    writes.latencies.sort_unstable();

    let mut row = vec![name.to_owned(), seconds(took), format!("{:.0}", writes.rate())];
    row.extend([0.5, 0.99, 1.0].map(|part| microseconds(writes.percentile(part))));
    row
}

/// Requests all keys, page by page.
fn list_all(client: &mut HttpClient, media_type: &str, query: &str) {
    let mut after = String::new();
    loop {
        let target = format!("/v1/storage/keys?{query}&after={after}");
        let answer = client.ask("GET", &target, &[("Accept", media_type)], b"");
        assert_eq!(answer.status, 200, "{target}: {}", answer.text());
        let Some(next) = answer.header("Keva-Next") else { return };
        after = next.to_owned();
    }
}
