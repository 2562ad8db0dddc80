//! `keva bench`: measures writes, then reads. Each connection sends one request at a time, without retries or
//! idempotency keys, so the results are what curl would get.

use std::io::{self, Read as _};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use hdrhistogram::Histogram;

use crate::client::host::Host;
use crate::client::keys::Versions;
use crate::client::transport::connection::{Connection, describe_error};
use crate::client::transport::endpoint::Endpoint;
use crate::client::transport::reply::Reply;
use crate::client::transport::request::{Request, in_millis, key_path};
use crate::client::{Client, Error, ErrorKind};
use crate::common::limits::VALUE_BYTES_MAX;
use crate::tools::effects::WRITES;
use crate::tools::failure::Failure;
use crate::tools::process::worker::start_scoped;
use crate::tools::terminal::output::print;

/// The maximum number of keys that one connection writes in a loop. Each connection has its own keys, at least one.
const KEYS_MAX: usize = 100;
/// Approximate size of all values together, so that large values do not fill the nodes' memory.
const DATA_BYTES: usize = 16 << 20;
/// The keys expire this long after the benchmark, in case it is interrupted before it deletes them.
const KEYS_LINGER: Duration = Duration::from_secs(60);
/// Pause after an error, to avoid a busy loop against a node that refuses every request.
const ERROR_PAUSE: Duration = Duration::from_millis(50);
/// How long a node may take for its first request.
const GREETING_TIMEOUT: Duration = Duration::from_secs(2);
/// The significant decimal digits of a percentile.
const LATENCY_DIGITS: u8 = 2;

/// The arguments of `keva bench`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub struct Bench {
    /// Number of parallel requests, spread over the endpoints
    #[arg(long, value_name = "COUNT", default_value = "16")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=4096))]
    connections: u16,

    /// Duration of the write test, and of the read test
    #[arg(long, value_name = "SECONDS", default_value = "5")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=86_400))]
    seconds: u32,

    /// Size of each value in bytes
    #[arg(long, value_name = "BYTES", default_value = "256")]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=VALUE_BYTES_MAX as i64))]
    value_size: u32,
}

/// Latencies and errors of one kind of request.
#[derive(Debug)]
struct Tally {
    /// The latencies of the replies, in microseconds.
    latencies: Histogram<u64>,
    /// The highest latency, in microseconds.
    slowest: u64,
    errors: u64,
    last_error: Option<Error>,
}

impl Default for Tally {
    fn default() -> Tally {
        let latencies = Histogram::new(LATENCY_DIGITS).expect("up to five digits are allowed");
        Tally { latencies, slowest: 0, errors: 0, last_error: None }
    }
}

impl Tally {
    fn add(&mut self, latency: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.latencies += micros;
        self.slowest = self.slowest.max(micros);
    }

    fn merge(&mut self, other: Tally) {
        self.latencies += other.latencies;
        self.slowest = self.slowest.max(other.slowest);
        self.errors += other.errors;
        if other.errors > 0 {
            self.last_error = other.last_error;
        }
    }

    /// Number of successful requests.
    fn count(&self) -> u64 {
        self.latencies.len()
    }

    /// The latency at this percentile, in microseconds.
    fn percentile(&self, percent: u8) -> u64 {
        // The histogram rounds up.
        self.latencies.value_at_percentile(f64::from(percent)).min(self.slowest)
    }
}

impl Bench {
    /// Runs the benchmark, prints the results and deletes its keys.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let prefix = format!("keva-bench/{}/", client.host().random_name());
        let value = vec![b'x'; self.value_size as usize];
        let bytes_per_round = usize::from(self.connections) * value.len().max(1);
        let keys = (DATA_BYTES / bytes_per_round).clamp(1, KEYS_MAX);
        let ttl = in_millis(2 * self.test_duration() + KEYS_LINGER);

        let put = |name: &str| {
            let path = key_path(&format!("{prefix}{name}"));
            Request::new("PUT", &path, value.clone()).parameter("ttl", &ttl)
        };
        let get = |name: &str| Request::get(&key_path(&format!("{prefix}{name}")));

        let endpoints = &greet_nodes(&mut client, &prefix);
        let measured = match self.measure("writes", &client, endpoints, keys, &put) {
            Ok(written) => self.measure("reads", &client, endpoints, written, &get),
            Err(failure) => Err(failure),
        };
        if let Err(failure) = &measured
            && *failure != Failure::Done
        {
            // No node replies. Any keys that were written will expire.
            return Err(failure.clone());
        }

        let deleted = client.call().delete_prefix(&prefix, Versions::Keep);
        measured?;
        deleted?;
        Ok(())
    }

    fn test_duration(&self) -> Duration {
        Duration::from_secs(self.seconds.into())
    }

    /// Cycles through `keys` keys on each connection for the configured time, and prints the results. Returns
    /// how many keys every connection reached, at least one.
    fn measure(
        &self,
        title: &str,
        client: &Client,
        endpoints: &[Endpoint],
        keys: usize,
        request: &(dyn Fn(&str) -> Request + Sync),
    ) -> Result<usize, Failure> {
        let host = client.host();
        let timeout = client.timeout();
        let start = Instant::now();
        let end = start + self.test_duration();

        let mut sum = Tally::default();
        let mut keys_reached = keys;
        thread::scope(|scope| {
            let mut connections = Vec::new();
            for number in 0..usize::from(self.connections) {
                let mut endpoint = endpoints[number % endpoints.len()].clone();
                endpoint.address_index = number / endpoints.len();
                let requests = (0..keys).cycle().map(move |key| request(&format!("{number}/{key}")));
                let connection = start_scoped(scope, move || load(host, &endpoint, requests, end, timeout))?;
                connections.push(connection);
            }

            for connection in connections {
                let tally = connection.join().expect("a panic aborts the process");
                let answered = usize::try_from(tally.count()).unwrap_or(keys);
                keys_reached = keys_reached.min(answered);
                sum.merge(tally);
            }
            Ok::<(), Failure>(())
        })?;

        report(title, &sum, start.elapsed())?;
        Ok(keys_reached.max(1))
    }
}

/// Sends an ordinary read to each node, and returns the endpoints to measure. The measured requests have no retries, so
/// these reads first identify the cluster, and check that each address is Keva. A node that the user has named is
/// returned even if it fails, so that the measurement reports the failure.
fn greet_nodes(client: &mut Client, prefix: &str) -> Vec<Endpoint> {
    let greet =
        |client: &mut Client| client.call().within(GREETING_TIMEOUT).single_round().get_stale(prefix).is_ok();
    greet(client);

    let mut endpoints = Vec::new();
    let nodes = client.for_each_node();
    let is_only_node = nodes.len() == 1;
    for mut node in nodes {
        let has_answered = greet(&mut node);
        // The operator's certificate is rarely valid for the guessed address of this host.
        if has_answered || is_only_node || !node.endpoint().is_guessed() {
            endpoints.push(node.endpoint().clone());
        }
    }
    endpoints
}

/// Sends requests one at a time over one connection, until `end`.
fn load(
    host: &dyn Host,
    endpoint: &Endpoint,
    requests: impl Iterator<Item = Request>,
    end: Instant,
    timeout: Duration,
) -> Tally {
    let mut tally = Tally::default();
    let mut connection = None;
    for request in requests {
        let start = Instant::now();
        if start >= end {
            break;
        }

        match exchange(host, &mut connection, endpoint, &request, timeout) {
            Ok(()) => tally.add(start.elapsed()),
            Err(error) => {
                connection = None;
                tally.errors += 1;
                tally.last_error = Some(Error::new(error.kind, format!("{endpoint}: {error}")));
                thread::sleep(ERROR_PAUSE);
            }
        }
    }
    tally
}

/// Sends one request. Any reply other than Keva's 200 is an error.
fn exchange(
    host: &dyn Host,
    connection: &mut Option<Connection>,
    endpoint: &Endpoint,
    request: &Request,
    timeout: Duration,
) -> Result<(), Error> {
    let no_reply = |error: io::Error| Error::new(ErrorKind::BadReply, describe_error(&error));
    let connection = match connection {
        Some(connection) if connection.is_reusable() => connection,
        _ => {
            let opened = Connection::open(host, endpoint, timeout).map_err(no_reply)?;
            connection.insert(opened)
        }
    };

    WRITES.on_send(request);
    let head = connection.exchange(endpoint, request, timeout, timeout).map_err(no_reply)?;
    let status = head.status;
    let mut body = Vec::new();
    connection.read_to_end(&mut body).map_err(no_reply)?;
    let reply = Reply { head, body };
    WRITES.on_reply(request, &reply);
    if status != 200 || !reply.is_success() {
        let error = reply.into_error();
        let reason = if status == 200 { error.reason } else { format!("status {status}") };
        return Err(Error::new(error.kind, reason));
    }
    Ok(())
}

fn report(title: &str, tally: &Tally, elapsed: Duration) -> Result<(), Failure> {
    let Tally { errors, last_error, .. } = tally;
    let reason = last_error.as_ref().map_or("", |error| &error.reason);
    let count = tally.count();
    if count == 0 {
        let reason = format!("none of the {title} was answered; the last error: {reason}");
        return Err(match last_error {
            Some(error) => Failure::caused_by(error.clone(), reason),
            None => Failure::failed(reason),
        });
    }

    let per_second = u128::from(count) * 1000 / elapsed.as_millis().max(1);
    let half = millis(tally.percentile(50));
    let most = millis(tally.percentile(99));
    let mut text = format!(
        "{title}: {per_second} per second; half within {half}, 99 % within {most}, slowest {}; {errors} \
         errors\n",
        millis(tally.slowest)
    );
    if *errors > 0 {
        text += &format!("the last error: {reason}\n");
    }
    print(text.as_bytes())
}

/// Formats microseconds as milliseconds.
fn millis(micros: u64) -> String {
    format!("{}.{:02} ms", micros / 1000, micros % 1000 / 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles() {
        let mut tally = Tally::default();
        assert_eq!(tally.count(), 0);
        assert_eq!(tally.percentile(50), 0);
        assert_eq!(tally.slowest, 0);

        for micros in 1..=10 {
            tally.add(Duration::from_micros(micros));
        }
        let mut others = Tally::default();
        others.add(Duration::from_secs(1));
        tally.merge(others);

        assert_eq!(tally.count(), 11);
        assert_eq!(tally.percentile(50), 6);
        assert_eq!(tally.percentile(90), 10);
        assert_eq!(tally.percentile(99), 1_000_000);
        assert_eq!(tally.slowest, 1_000_000);
    }
}
