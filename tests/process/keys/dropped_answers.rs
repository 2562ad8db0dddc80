//! A command loses the reply to its write, and the node drops the stored answer before the retry.

use std::io::{self, BufReader, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use crate::program::{read_request, write};
use keva::common::limits::IDEMPOTENCY_BYTES_MAX;
use support::caller::Caller;
use support::cluster::Cluster;

const LARGE_BYTES: usize = 1_000_000;

/// Loses the reply to the first write that succeeds.
struct LossyProxy {
    node: SocketAddr,
    /// It stays locked until the answer is dropped, so that no retry comes earlier.
    has_lost: Mutex<bool>,
}

impl LossyProxy {
    fn serve(&self, mut client: TcpStream) -> io::Result<()> {
        let mut node = TcpStream::connect(self.node)?;
        let mut replies = node.try_clone()?;
        let mut to_client = client.try_clone()?;
        thread::spawn(move || io::copy(&mut replies, &mut to_client));

        let mut requests = BufReader::new(client.try_clone()?);
        while let Some(request) = read_request(&mut requests) {
            let mut has_lost = self.has_lost.lock().expect("no thread panics");
            let key = request.lines().find_map(|line| line.strip_prefix("Idempotency-Key: "));
            if let Some(key) = key
                && !*has_lost
            {
                let reply = self.ask(&request)?;
                if reply.starts_with("HTTP/1.1 200") {
                    self.push_out_answer(key)?;
                    *has_lost = true;
                    break;
                }
                client.write_all(reply.as_bytes())?;
            } else {
                node.write_all(request.as_bytes())?;
            }
        }
        node.shutdown(Shutdown::Both)
    }

    fn ask(&self, request: &str) -> io::Result<String> {
        let mut node = TcpStream::connect(self.node)?;
        node.write_all(request.as_bytes())?;
        Ok(read_request(&mut BufReader::new(node)).expect("a reply has the form of a request"))
    }

    fn push_out_answer(&self, key: &str) -> io::Result<()> {
        let body = r#"{"then":[{"add":"count","by":1},{"get":"large"}]}"#;
        for number in 0..=IDEMPOTENCY_BYTES_MAX / LARGE_BYTES {
            let headers = format!("Idempotency-Key: {key}-{number}\r\nContent-Length: {}", body.len());
            let reply = self.ask(&format!(
                "POST /v1/storage/txn HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n\r\n{body}"
            ))?;
            assert!(reply.starts_with("HTTP/1.1 200"), "{reply}");
        }
        Ok(())
    }
}

fn start() -> (Cluster, Caller) {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    assert_eq!(caller.ask("PUT", "/v1/storage/key/large", &"x".repeat(LARGE_BYTES)).0, 200);
    (cluster, caller)
}

/// Runs a command through a new proxy. Returns its standard output, and then its standard error.
#[track_caller]
fn run(caller: &Caller, command: &str, expected_code: i32) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("it listens");
    let proxy = Arc::new(LossyProxy { node: caller.node, has_lost: Mutex::new(false) });
    let shared = Arc::clone(&proxy);
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let proxy = Arc::clone(&shared);
            thread::spawn(move || proxy.serve(client));
        }
    });

    let line = format!("--endpoint {address} --timeout 4m {command}");
    let words: Vec<&str> = line.split(' ').collect();
    let (code, output, errors) = caller.start(&words).end();
    assert_eq!(code, Some(expected_code), "{command}: {errors}");
    assert!(*proxy.has_lost.lock().expect("no thread panics"), "{command}: no reply was lost");
    output + &errors
}

#[test]
fn a_wrapper_knows_its_own_key() {
    let (_cluster, caller) = start();
    for wrapper in ["once a", "lock b --wait 0s", "lock c"] {
        let output = run(&caller, &format!("{wrapper} --ttl 20h -- echo runs"), 0);
        assert!(output.starts_with("runs\n"), "{wrapper}: {output}");
    }
    caller.check(&["keys"], 0, "a\ncount\nlarge\n", "");
}

#[test]
fn a_write_takes_effect_once_and_fails_only_if_it_needs_the_answer() {
    let (_cluster, caller) = start();
    std::fs::create_dir(caller.directory.join("in")).expect("a folder");
    write(caller.directory.join("in/a"), "pushed");
    write(caller.directory.join("a.env"), "a=imported\n");
    write(caller.directory.join("txn.json"), r#"{"then":[{"put":"app/a","value":"7"}]}"#);

    // The command, its exit code, a part of its output, and the value afterwards.
    for (command, code, part, value) in [
        ("put app/a 1 --if-absent", 0, "", "1"),
        ("put app/a 2 --append", 0, "", "12"),
        ("put app/a --add 1", 1, "no longer has its answer", "13"),
        ("put app/a 4 --if-changed", 0, "written\n", "4"),
        ("rm app/a", 0, "", ""),
        ("import a.env --prefix app/ --overwrite", 0, "", "imported"),
        ("push in app/", 0, "no longer knows the revision", "pushed"),
        ("undo app/a", 0, "its writes in keva history", "imported"),
        ("txn txn.json", 0, "{\"succeeded\":true}\nkeva: ", "7"),
        ("rm --prefix app/", 0, "no longer knows how many", ""),
    ] {
        let output = run(&caller, command, code);
        assert!(output.contains(part), "{command}: {output}");
        assert_eq!(caller.ask("GET", "/v1/storage/key/app/a", "").1, value, "{command}");
    }
}
