//! A proxy that lets a test act between a command's plan and its write, and counts the traffic.

use std::io::{self, BufReader, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use crate::program::read_request;
use support::caller::Caller;

/// Gets the number of a transaction, from 0, and its request. It may return a reply, which replaces that of the node.
type Hook = dyn Fn(usize, &str) -> Option<String> + Send + Sync;

pub(crate) struct Proxy {
    node: SocketAddr,
    before_transaction: Box<Hook>,
    transactions: AtomicUsize,
    pub(super) requests: AtomicUsize,
    pub(super) reply_bytes: AtomicUsize,
}

impl Proxy {
    /// Starts a proxy to the caller's node, and returns a caller that uses it.
    pub(crate) fn start(
        caller: &Caller,
        before_transaction: impl Fn(usize, &str) -> Option<String> + Send + Sync + 'static,
    ) -> (Caller, Arc<Proxy>) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let endpoints = listener.local_addr().expect("it listens").to_string();
        let proxy = Arc::new(Proxy {
            node: caller.node,
            before_transaction: Box::new(before_transaction),
            transactions: AtomicUsize::new(0),
            requests: AtomicUsize::new(0),
            reply_bytes: AtomicUsize::new(0),
        });

        let shared = Arc::clone(&proxy);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let proxy = Arc::clone(&shared);
                thread::spawn(move || proxy.serve(client));
            }
        });
        (Caller { endpoints, node: caller.node, directory: caller.directory.clone() }, proxy)
    }

    fn serve(self: Arc<Proxy>, mut client: TcpStream) -> io::Result<()> {
        let mut node = TcpStream::connect(self.node)?;
        let replies = node.try_clone()?;
        let to_client = client.try_clone()?;
        let proxy = Arc::clone(&self);
        thread::spawn(move || proxy.pass_replies(replies, to_client));

        let mut requests = BufReader::new(client.try_clone()?);
        while let Some(request) = read_request(&mut requests) {
            self.requests.fetch_add(1, Ordering::SeqCst);
            let mut reply = None;
            if request.starts_with("POST /v1/storage/txn") {
                reply = (self.before_transaction)(self.transactions.fetch_add(1, Ordering::SeqCst), &request);
            }
            match reply {
                Some(reply) => client.write_all(reply.as_bytes())?,
                None => node.write_all(request.as_bytes())?,
            }
        }
        node.shutdown(Shutdown::Both)
    }

    fn pass_replies(&self, mut node: TcpStream, mut client: TcpStream) -> io::Result<()> {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let length = node.read(&mut buffer)?;
            if length == 0 {
                return client.shutdown(Shutdown::Write);
            }
            self.reply_bytes.fetch_add(length, Ordering::SeqCst);
            client.write_all(&buffer[..length])?;
        }
    }
}
