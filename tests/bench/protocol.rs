//! The requests that the load generator sends to each store, and where a response ends. Only that much of each protocol
//! is implemented, so that the client costs all stores the same.

/// How a store is usually spoken to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// HTTP/1.1.
    Keva,
    /// gRPC over HTTP/2 (RFC 9113), service `etcdserverpb.KV`.
    Etcd,
    /// RESP2.
    Redis,
}

/// What every request of a run does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A write.
    Write,
    /// Linearizable read of keys that the writes of the same plan have made.
    Read,
    /// Read of what the node has, without asking the others. Only with Keva.
    StaleRead,
}

/// One request of the load generator.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub kind: Kind,
    pub key: &'a str,
    pub value: &'a [u8],
    /// The header line with a token of Keva, or nothing.
    pub authorization: &'a str,
}

/// A complete answer.
#[derive(Clone, Debug, Default)]
pub struct Answer {
    /// As in HTTP: 200 is a success.
    pub status: u16,
    /// Its length in bytes.
    pub length: usize,
    /// Acknowledgements to send before the next request.
    pub owed: Vec<u8>,
}

/// The longest value that fits into one frame of HTTP/2, with space for its key.
pub const ETCD_VALUE_BYTES_MAX: usize = 16_000;
/// For any failure of a store that has no status codes.
const FAILED: u16 = 500;

// Frame types and flags of HTTP/2.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const FRAME_HEADER_BYTES: usize = 9;
/// Before a message of gRPC: whether it is compressed, and its length.
pub const MESSAGE_HEADER_BYTES: usize = 5;

impl Protocol {
    /// Appends a request to `out`. `number` counts the requests of a connection from 0, which are all of one kind.
    pub fn write_request(self, number: usize, request: Request<'_>, out: &mut Vec<u8>) {
        let Request { kind, key, value, authorization } = request;
        let (key_bytes, value_bytes) = (key.len(), value.len());
        let (head, end) = match (self, kind) {
            (Protocol::Keva, Kind::Write) => {
                let headers = format!("Host: localhost\r\n{authorization}Content-Length: {value_bytes}");
                (format!("PUT /v1/storage/key/{key} HTTP/1.1\r\n{headers}\r\n\r\n"), "")
            }
            (Protocol::Keva, _) => {
                let query = if kind == Kind::StaleRead { "?consistency=stale" } else { "" };
                (
                    format!(
                        "GET /v1/storage/key/{key}{query} HTTP/1.1\r\nHost: localhost\r\n{authorization}\r\n"
                    ),
                    "",
                )
            }
            (Protocol::Redis, Kind::Write) => {
                (format!("*3\r\n$3\r\nSET\r\n${key_bytes}\r\n{key}\r\n${value_bytes}\r\n"), "\r\n")
            }
            (Protocol::Redis, _) => (format!("*2\r\n$3\r\nGET\r\n${key_bytes}\r\n{key}"), "\r\n"),
            (Protocol::Etcd, _) => return write_kv_call(number, kind, key, value, out),
        };
        out.extend(head.as_bytes());
        out.extend(if kind == Kind::Write { value } else { &[] });
        out.extend(end.as_bytes());
    }

    /// The answer at the front of these bytes, if all of it is there.
    pub fn answer(self, bytes: &[u8]) -> Option<Answer> {
        let answer = match self {
            Protocol::Keva => http_answer(bytes),
            Protocol::Etcd => grpc_answer(bytes),
            Protocol::Redis => resp_answer(bytes),
        };
        answer.filter(|answer| answer.length <= bytes.len())
    }
}

fn http_answer(bytes: &[u8]) -> Option<Answer> {
    const LENGTH: &[u8] = b"\r\nContent-Length: ";
    let head = memchr::memmem::find(bytes, b"\r\n\r\n")? + 4;
    let body =
        memchr::memmem::find(&bytes[..head], LENGTH).map_or(0, |at| number(&bytes[at + LENGTH.len()..]));
    let status = u16::try_from(number(bytes.get(9..12)?)).expect("three digits");
    Some(Answer { status, length: head + body, ..Answer::default() })
}

fn resp_answer(bytes: &[u8]) -> Option<Answer> {
    let line = memchr::memchr(b'\n', bytes)? + 1;
    let (status, length) = match bytes {
        [b'+', ..] => (200, line),
        [b'$', b'0'..=b'9', ..] => (200, line + number(&bytes[1..]) + 2),
        _ => (FAILED, line),
    };
    Some(Answer { status, length, ..Answer::default() })
}

/// The decimal number at the front.
fn number(bytes: &[u8]) -> usize {
    let digits = bytes.iter().take_while(|byte| byte.is_ascii_digit());
    digits.fold(0, |number, digit| number * 10 + usize::from(digit - b'0'))
}

fn write_kv_call(number: usize, kind: Kind, key: &str, value: &[u8], out: &mut Vec<u8>) {
    let mut message = Vec::new();
    write_field(1, key.as_bytes(), &mut message);
    if kind == Kind::Write {
        write_field(2, value, &mut message);
    }
    let path = if kind == Kind::Write { "/etcdserverpb.KV/Put" } else { "/etcdserverpb.KV/Range" };
    write_call(number, path, path, &message, out);
}

/// Appends a call of gRPC to `out`. `number` counts the calls of a connection from 0. The first one went to
/// `first_path`.
pub fn write_call(number: usize, path: &str, first_path: &str, message: &[u8], out: &mut Vec<u8>) {
    // HPACK (RFC 7541): POST and http are in the static table. The first request puts the other four headers into the
    // dynamic one, as clients do, and later ones refer to them by index.
    let mut headers = vec![0x83, 0x86];
    if number == 0 {
        out.extend(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
        write_frame(SETTINGS, 0, 0, &[], out);
        // Enough for all answers of a run.
        write_frame(WINDOW_UPDATE, 0, 0, &0x7fff_0000_u32.to_be_bytes(), out);
        let fields = [
            (":path", path),
            (":authority", "localhost"),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
        ];
        for (name, value) in fields {
            headers.extend(
                [&[0x40, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat(),
            );
        }
    } else if path == first_path {
        headers.extend([65, 64, 63, 62].map(|index| 0x80 | index));
    } else {
        // A literal that leaves the dynamic table as it is. `:path` is name 4 of the static one.
        headers.extend([4, path.len() as u8]);
        headers.extend(path.as_bytes());
        headers.extend([64, 63, 62].map(|index| 0x80 | index));
    }
    let stream = 2 * number as u32 + 1;
    write_frame(HEADERS, END_HEADERS, stream, &headers, out);
    let uncompressed = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
    write_frame(DATA, END_STREAM, stream, &uncompressed, out);
}

/// Lets the server send an answer of any length to the call with this number.
pub fn write_wide_window(number: usize, out: &mut Vec<u8>) {
    write_frame(WINDOW_UPDATE, 0, 2 * number as u32 + 1, &0x7000_0000_u32.to_be_bytes(), out);
}

/// A field of bytes in Protocol Buffers.
pub fn write_field(field: u8, bytes: &[u8], out: &mut Vec<u8>) {
    out.push(field << 3 | 2);
    write_varint(bytes.len() as u64, out);
    out.extend(bytes);
}

/// A field with a number in Protocol Buffers.
pub fn write_number_field(field: u8, number: u64, out: &mut Vec<u8>) {
    out.push(field << 3);
    write_varint(number, out);
}

fn write_varint(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn write_frame(kind: u8, flags: u8, stream: u32, payload: &[u8], out: &mut Vec<u8>) {
    out.extend(&(payload.len() as u32).to_be_bytes()[1..]);
    out.extend([kind, flags]);
    out.extend(stream.to_be_bytes());
    out.extend(payload);
}

fn grpc_answer(bytes: &[u8]) -> Option<Answer> {
    let mut answer = Answer::default();
    let is_complete = read_frames(bytes, &mut answer, |_| {});
    if is_complete { Some(answer) } else { None }
}

/// Continues `answer` with the frames of `bytes` that it does not have yet, and passes their data to `take`. Returns
/// whether the stream has ended. A call that fails has no data.
pub fn read_frames(bytes: &[u8], answer: &mut Answer, mut take: impl FnMut(&[u8])) -> bool {
    loop {
        let Some((header, rest)) = bytes[answer.length..].split_at_checked(FRAME_HEADER_BYTES) else {
            return false;
        };
        let length = u32::from_be_bytes([0, header[0], header[1], header[2]]) as usize;
        let Some(payload) = rest.get(..length) else { return false };
        answer.length += FRAME_HEADER_BYTES + length;

        match (header[3], header[4]) {
            (DATA, _) => {
                answer.status = 200;
                take(payload);
            }
            (HEADERS, flags) if flags & END_STREAM != 0 => {
                if answer.status != 200 {
                    answer.status = FAILED;
                }
                return true;
            }
            (SETTINGS, 0) => write_frame(SETTINGS, ACK, 0, &[], &mut answer.owed),
            (PING, 0) => write_frame(PING, ACK, 0, payload, &mut answer.owed),
            _ => {}
        }
    }
}
