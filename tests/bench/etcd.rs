//! A blocking client of etcd's gRPC services, for locks, leases and listings. A failed call panics.

use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;

use super::protocol::{
    Answer, MESSAGE_HEADER_BYTES, read_frames, write_call, write_field, write_number_field, write_wide_window,
};
use super::transport::{BlockingStream, Credentials, connect_blocking};
use support::cluster::PATIENCE;

/// The ID of a lease.
#[derive(Clone, Copy)]
pub struct Lease(u64);

/// One connection to one node.
pub struct EtcdClient {
    stream: Box<dyn BlockingStream>,
    calls: usize,
    first_path: Option<&'static str>,
    /// Acknowledgements, which go out with the next call.
    unsent: Vec<u8>,
    received: Vec<u8>,
    /// For one read from the socket.
    buffer: Vec<u8>,
}

impl EtcdClient {
    pub fn connect(node: SocketAddr) -> EtcdClient {
        EtcdClient::connect_with(node, None)
    }

    /// With `credentials`, the connection uses TLS.
    pub fn connect_with(node: SocketAddr, credentials: Option<&Credentials>) -> EtcdClient {
        let stream = connect_blocking(node, credentials, PATIENCE).expect("etcd listens");
        let buffer = vec![0; 64 << 10];
        EtcdClient { stream, calls: 0, first_path: None, unsent: Vec::new(), received: Vec::new(), buffer }
    }

    pub fn grant(&mut self, ttl_seconds: u64) -> Lease {
        let mut request = Vec::new();
        write_number_field(1, ttl_seconds, &mut request);
        let response = self.call("/etcdserverpb.Lease/LeaseGrant", &request);
        Lease(number_field(&response, 2))
    }

    /// Each renewal is a stream of its own, as with `KeepAliveOnce` of etcd's client.
    pub fn keep_alive(&mut self, lease: Lease) {
        let mut request = Vec::new();
        write_number_field(1, lease.0, &mut request);
        let response = self.call("/etcdserverpb.Lease/LeaseKeepAlive", &request);
        let ttl_seconds = number_field(&response, 3);
        assert!(ttl_seconds > 0, "a lease of etcd has expired");
    }

    /// Waits for the lock, and returns the key that holds it.
    pub fn lock(&mut self, name: &str, lease: Lease) -> Vec<u8> {
        let mut request = Vec::new();
        write_field(1, name.as_bytes(), &mut request);
        write_number_field(2, lease.0, &mut request);
        let response = self.call("/v3lockpb.Lock/Lock", &request);
        bytes_field(&response, 2).to_vec()
    }

    pub fn unlock(&mut self, key: &[u8]) {
        let mut request = Vec::new();
        write_field(1, key, &mut request);
        self.call("/v3lockpb.Lock/Unlock", &request);
    }

    pub fn put(&mut self, key: &str, value: &str, lease: Lease) {
        let mut request = Vec::new();
        write_field(1, key.as_bytes(), &mut request);
        write_field(2, value.as_bytes(), &mut request);
        write_number_field(3, lease.0, &mut request);
        self.call("/etcdserverpb.KV/Put", &request);
    }

    /// A linearizable read of the keys from `start` to before `end`, or of `start` alone if `end` is empty. Returns
    /// their number.
    pub fn range(&mut self, start: &[u8], end: &[u8]) -> u64 {
        let mut request = Vec::new();
        write_field(1, start, &mut request);
        write_field(2, end, &mut request);
        let response = self.call("/etcdserverpb.KV/Range", &request);
        number_field(&response, 4)
    }

    /// Writes the keys in one transaction, which must fit into one frame.
    pub fn put_all(&mut self, keys: &[String], value: &str) {
        let mut request = Vec::new();
        for key in keys {
            let mut put = Vec::new();
            write_field(1, key.as_bytes(), &mut put);
            write_field(2, value.as_bytes(), &mut put);
            let mut operation = Vec::new();
            write_field(2, &put, &mut operation);
            write_field(2, &operation, &mut request);
        }
        self.call("/etcdserverpb.KV/Txn", &request);
    }

    /// A linearizable read of the keys from `start` to before `end`, in one call. Returns how many have arrived.
    pub fn list(&mut self, start: &[u8], end: &[u8], with_values: bool) -> usize {
        let mut request = Vec::new();
        write_field(1, start, &mut request);
        write_field(2, end, &mut request);
        write_number_field(8, u64::from(!with_values), &mut request);
        self.queue("/etcdserverpb.KV/Range", &request);
        write_wide_window(self.calls - 1, &mut self.unsent);

        let response = self.exchange("/etcdserverpb.KV/Range");
        fields(&response).filter(|(field, ..)| *field == 2).count()
    }

    pub fn commit_index(&mut self) -> u64 {
        number_field(&self.status(), 5)
    }

    pub fn is_leader(&mut self) -> bool {
        let status = self.status();
        let member = number_field(bytes_field(&status, 1), 2);
        let leader = number_field(&status, 4);
        member == leader
    }

    fn status(&mut self) -> Vec<u8> {
        self.call("/etcdserverpb.Maintenance/Status", &[])
    }

    fn call(&mut self, path: &'static str, request: &[u8]) -> Vec<u8> {
        self.queue(path, request);
        self.exchange(path)
    }

    fn queue(&mut self, path: &'static str, request: &[u8]) {
        let first_path = *self.first_path.get_or_insert(path);
        write_call(self.calls, path, first_path, request, &mut self.unsent);
        self.calls += 1;
    }

    /// Sends the call that is queued, and returns the message of its answer.
    fn exchange(&mut self, path: &str) -> Vec<u8> {
        self.stream.write_all(&self.unsent).unwrap_or_else(|error| panic!("etcd: {path}: {error}"));

        let mut answer = Answer::default();
        let mut data = Vec::new();
        loop {
            let is_complete = read_frames(&self.received, &mut answer, |part| data.extend_from_slice(part));
            self.received.drain(..std::mem::take(&mut answer.length));
            if is_complete {
                break;
            }
            let count = match self.stream.read(&mut self.buffer) {
                Ok(count) => count,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => panic!("etcd: {path}: {error}"),
            };
            assert!(count > 0, "etcd has closed the connection during {path}");
            self.received.extend_from_slice(&self.buffer[..count]);
        }

        assert_eq!(answer.status, 200, "etcd has refused {path}");
        self.unsent = answer.owed;
        data.drain(..MESSAGE_HEADER_BYTES);
        data
    }
}

fn number_field(message: &[u8], field: u64) -> u64 {
    find_field(message, field).0
}

fn bytes_field(message: &[u8], field: u64) -> &[u8] {
    find_field(message, field).1
}

/// A field that is left out is zero or empty.
fn find_field(message: &[u8], wanted: u64) -> (u64, &[u8]) {
    match fields(message).find(|(field, ..)| *field == wanted) {
        Some((_, number, bytes)) => (number, bytes),
        None => (0, &[]),
    }
}

/// The fields of a message of Protocol Buffers. Each has its ID, and then a number, or a length and bytes.
fn fields(mut message: &[u8]) -> impl Iterator<Item = (u64, u64, &[u8])> {
    std::iter::from_fn(move || {
        if message.is_empty() {
            return None;
        }
        let tag = take_varint(&mut message);
        let number = take_varint(&mut message);
        let length = match tag & 7 {
            0 => 0,
            2 => number as usize,
            wire_type => panic!("etcd has sent a field with the wire type {wire_type}"),
        };
        let (bytes, rest) = message.split_at(length);
        message = rest;
        Some((tag >> 3, number, bytes))
    })
}

fn take_varint(bytes: &mut &[u8]) -> u64 {
    let last = bytes.iter().position(|byte| *byte < 0x80).expect("a number has an end");
    let number =
        bytes[..=last].iter().rev().fold(0_u64, |number, byte| (number << 7) | u64::from(byte & 0x7f));
    *bytes = &bytes[last + 1..];
    number
}
