//! What `--service` costs: the time of a verdict, and the disk writes of idle services.

use std::thread::sleep;
use std::time::{Duration, Instant};

use super::Options;
use super::running_command::RunningCommand;
use super::store::Store;
use super::table::Table;
use super::wear::{PERIOD_SECONDS, Totals, row};
use support::cluster::wait_until;
use support::http_client::HttpClient;
use support::launch;

const HOSTS: usize = 3;
const REQUESTS: usize = 200;
/// Renewals that come at the same moment would share a write.
const START_PAUSE: Duration = Duration::from_millis(170);
/// It includes the first renewal of each key, which is always logged.
const WARM_UP: Duration = Duration::from_secs(20);

pub fn services(options: &Options) {
    measure_verdicts(options);
    measure_wear(options);
}

fn measure_verdicts(options: &Options) {
    let store = Store::keva(options.cluster(HOSTS, ""));
    let _wrappers = start_services(&store, 100);
    let mut client = HttpClient::new(store.nodes[0]);
    let title = format!("GET /v1/services with 100 services on {HOSTS} hosts, {REQUESTS} requests");
    let mut table = Table::new(&title, &["format", "median, ms", "99 %, ms"]);
    for format in ["text", "json", "prometheus"] {
        let mut times = Vec::new();
        for _ in 0..REQUESTS {
            let began = Instant::now();
            let answer = client.ask("GET", &format!("/v1/services?strict&format={format}"), &[], b"");
            times.push(began.elapsed());
            assert_eq!(answer.status, 200, "{}", answer.text());
        }
        times.sort_unstable();
        let shown =
            |percent: usize| format!("{:.1}", times[REQUESTS * percent / 100 - 1].as_secs_f64() * 1e3);
        table.row(vec![format.to_owned(), shown(50), shown(99)]);
    }
    table.print();
}

fn measure_wear(options: &Options) {
    let store = Store::keva(options.cluster(HOSTS, ""));
    let _wrappers = start_services(&store, 10);
    sleep(WARM_UP);

    let periods = options.wear_seconds / PERIOD_SECONDS;
    let seconds = if periods == 0 { options.wear_seconds } else { periods * PERIOD_SECONDS };
    let before = Totals::of(&store);
    sleep(Duration::from_secs(seconds));
    let after = Totals::of(&store);
    assert_eq!(count_able_hosts(&store), 10 * HOSTS);

    let title = format!("Bytes that a node has written (/proc/PID/io) in {seconds} s");
    let mut table = Table::new(&title, &["", "entries", "bytes of each node", "MB a day, each node"]);
    table.row(row("ten idle services, with their locks", &before, &after, periods));
    table.print();
}

/// Each is a `keva lock` on each host. A namespace gives the host its name.
fn start_services(store: &Store, count: usize) -> Vec<RunningCommand> {
    let script = r#"hostname "$1" && exec "$0" lock "$2/lock" --service "$2" -- cat"#;
    let mut wrappers = Vec::new();
    for service in 0..count {
        for (host, node) in store.nodes.iter().enumerate() {
            let mut command = launch::command("unshare");
            command.args(["--map-root-user", "--uts", "sh", "-c", script]).arg(launch::program());
            command.args([format!("host{host}"), format!("service{service}")]);
            wrappers.push(RunningCommand::start(command.env("KEVA_ENDPOINT", node.to_string())));
            sleep(START_PAUSE);
        }
    }
    wait_until("all hosts are active or ready", || {
        for wrapper in &mut wrappers {
            assert!(!wrapper.has_ended(), "{}", wrapper.errors());
        }
        count_able_hosts(store) == count * HOSTS
    });
    wrappers
}

fn count_able_hosts(store: &Store) -> usize {
    let json = HttpClient::new(store.nodes[0]).ask("GET", "/v1/services?format=json", &[], b"").text();
    json.matches(r#""state":"active""#).count() + json.matches(r#""state":"ready""#).count()
}
