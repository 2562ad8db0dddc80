//! What `--service` costs: the time of a verdict, and the disk writes of idle services.

use std::thread::sleep;
use std::time::{Duration, Instant};

use super::Options;
use super::running_command::RunningCommand;
use super::store::Store;
use super::table::Table;
use super::threads::side_by_side;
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

/// `$2` is the name of the service.
const REPORTED_LOCK: &str = "lock $2/lock --service $2";

pub fn services(options: &Options) {
    measure_verdicts(options);
    measure_wear(options);
}

fn measure_verdicts(options: &Options) {
    let store = Store::keva(options.cluster(HOSTS, ""));
    let _wrappers = start_services(&store, 100, REPORTED_LOCK);
    wait_until("all hosts are active or ready", || count_able_hosts(&store) == 100 * HOSTS);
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
    let periods = options.wear_seconds / PERIOD_SECONDS;
    let seconds = if periods == 0 { options.wear_seconds } else { periods * PERIOD_SECONDS };
    let cases = [
        ("env --restart --service", "env app/ --restart --service $2", 10 * HOSTS),
        ("lock", "lock $2/lock", 0),
        ("lock --service", REPORTED_LOCK, 10 * HOSTS),
    ];
    let rows = side_by_side(cases, |(name, wrapper, reporting_hosts)| {
        let store = Store::keva(options.cluster(HOSTS, ""));
        launch::output_of(store.command(0).args(["put", "app/setting", "1"]));
        let mut wrappers = start_services(&store, 10, wrapper);
        sleep(WARM_UP);

        let before = Totals::of(&store);
        sleep(Duration::from_secs(seconds));
        let after = Totals::of(&store);
        assert_running(&mut wrappers);
        assert_eq!(count_able_hosts(&store), reporting_hosts);
        row(name, &before, &after, periods)
    });

    let title = format!("Bytes that a node has written (/proc/PID/io) in {seconds} s, for ten idle services");
    let mut table = Table::new(&title, &["", "entries", "bytes of each node", "MB a day, each node"]);
    for row in rows {
        table.row(row);
    }
    table.print();
}

/// Each runs on each host. A namespace gives the host its name.
fn start_services(store: &Store, count: usize, wrapper: &str) -> Vec<RunningCommand> {
    let script = format!("hostname $1 && exec \"$0\" {wrapper} -- cat");
    let mut wrappers = Vec::new();
    for service in 0..count {
        for (host, node) in store.nodes.iter().enumerate() {
            let mut command = launch::command("unshare");
            command.args(["--map-root-user", "--uts", "sh", "-c", &script]).arg(launch::program());
            command.args([format!("host{host}"), format!("service{service}")]);
            wrappers.push(RunningCommand::start(command.env("KEVA_ENDPOINT", node.to_string())));
            sleep(START_PAUSE);
        }
    }
    assert_running(&mut wrappers);
    wrappers
}

fn assert_running(wrappers: &mut [RunningCommand]) {
    for wrapper in wrappers {
        assert!(!wrapper.has_ended(), "{}", wrapper.errors());
    }
}

fn count_able_hosts(store: &Store) -> usize {
    let json = HttpClient::new(store.nodes[0]).ask("GET", "/v1/services?format=json", &[], b"").text();
    json.matches(r#""state":"active""#).count() + json.matches(r#""state":"ready""#).count()
}
