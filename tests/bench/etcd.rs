//! A blocking client of etcd's gRPC services, with the calls that locks and leases need. A failed call panics.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use super::protocol::{Answer, Protocol, write_call, write_field, write_number_field};
use support::cluster::PATIENCE;

/// The ID of a lease.
#[derive(Clone, Copy)]
pub struct Lease(u64);

/// One connection to one node.
pub struct EtcdClient {
    stream: TcpStream,
    calls: usize,
    first_path: Option<&'static str>,
    /// Acknowledgements, which go out with the next call.
    unsent: Vec<u8>,
    received: Vec<u8>,
}

impl EtcdClient {
    pub fn connect(node: SocketAddr) -> EtcdClient {
        let stream = TcpStream::connect(node).expect("etcd listens");
        stream.set_nodelay(true).expect("a socket option");
        stream.set_read_timeout(Some(PATIENCE)).expect("a socket option");
        EtcdClient { stream, calls: 0, first_path: None, unsent: Vec::new(), received: Vec::new() }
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
        let first_path = *self.first_path.get_or_insert(path);
        write_call(self.calls, path, first_path, request, &mut self.unsent);
        self.calls += 1;
        self.stream.write_all(&self.unsent).unwrap_or_else(|error| panic!("etcd: {path}: {error}"));

        let answer = self.receive(path);
        assert_eq!(answer.status, 200, "etcd has refused {path}");
        let response = self.received[answer.message].to_vec();
        self.received.drain(..answer.length);
        self.unsent = answer.owed;
        response
    }

    fn receive(&mut self, path: &str) -> Answer {
        let mut buffer = [0; 4 << 10];
        loop {
            if let Some(answer) = Protocol::Etcd.answer(&self.received) {
                return answer;
            }
            let count = self.stream.read(&mut buffer).unwrap_or_else(|error| panic!("etcd: {path}: {error}"));
            assert!(count > 0, "etcd has closed the connection during {path}");
            self.received.extend_from_slice(&buffer[..count]);
        }
    }
}

fn number_field(message: &[u8], field: u64) -> u64 {
    find_field(message, field).0
}

fn bytes_field(message: &[u8], field: u64) -> &[u8] {
    find_field(message, field).1
}

/// A field of Protocol Buffers: its number, or its length and its bytes. A field that is left out is zero or empty.
fn find_field(mut message: &[u8], field: u64) -> (u64, &[u8]) {
    while !message.is_empty() {
        let tag = take_varint(&mut message);
        let number = take_varint(&mut message);
        let length = match tag & 7 {
            0 => 0,
            2 => number as usize,
            wire_type => panic!("etcd has sent a field with the wire type {wire_type}"),
        };
        if tag >> 3 == field {
            return (number, &message[..length]);
        }
        message = &message[length..];
    }
    (0, &[])
}

fn take_varint(bytes: &mut &[u8]) -> u64 {
    let last = bytes.iter().position(|byte| *byte < 0x80).expect("a number has an end");
    let number =
        bytes[..=last].iter().rev().fold(0_u64, |number, byte| (number << 7) | u64::from(byte & 0x7f));
    *bytes = &bytes[last + 1..];
    number
}
