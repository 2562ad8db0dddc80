//! The file that `GET /v1/snapshot` gives, read line by line and checked on the way. What it looks like is explained in
//! `api::backup`, which writes it.

use std::io::{BufRead, Read as _};

use serde::Deserialize;

use crate::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

/// How each snapshot begins.
const BEGINNING: &[u8] = b"{\"keva_snapshot\":";
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// The only version there is.
const VERSION: u32 = 1;
/// JSON writes some bytes as six.
const LINE_BYTES_MAX: usize = 6 * (VALUE_BYTES_MAX + KEY_BYTES_MAX) + 1024;

/// What a line is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Line {
    First,
    /// An operation of a transaction that gives a key its value.
    Key,
    /// The checksum, which is right.
    Last,
}

#[derive(Deserialize)]
struct FirstJson {
    keva_snapshot: u32,
    revision: u64,
    keys: u64,
}

/// See the module's text.
#[derive(Debug)]
pub(super) struct SnapshotFile<R> {
    input: R,
    /// How many keys there are. `None`: the first line was not read.
    pub(super) keys: Option<u64>,
    /// The last revision that its cluster had given. 0 before the first line was read.
    pub(super) revision: u64,
    /// How many of them were read.
    read: u64,
    /// Of all lines that were read.
    checksum: u32,
    /// How many lines were read.
    lines: u64,
}

impl<R: BufRead> SnapshotFile<R> {
    pub(super) fn new(input: R) -> SnapshotFile<R> {
        SnapshotFile { input, keys: None, revision: 0, read: 0, checksum: 0, lines: 0 }
    }

    /// Makes sure that nothing but empty lines stands behind the last line. In a file to which one snapshot after the other was
    /// appended, the first is the oldest, and hardly what is meant.
    pub(super) fn check_end(mut self) -> Result<(), String> {
        let (mut line, mut newest, mut surplus) = (Vec::new(), None, None);
        while self.next_line(&mut line)? {
            if line.starts_with(BEGINNING) {
                newest = Some(self.lines);
            }
            if !line.trim_ascii().is_empty() {
                surplus.get_or_insert(self.lines);
            }
        }
        match newest {
            Some(number) => Err(format!(
                "it has several snapshots, one behind the other; put the newest into a file of its own, with tail -n +{number}"
            )),
            None => surplus.map_or(Ok(()), |line| Err(format!("it goes on behind its end, in line {line}"))),
        }
    }

    /// Replaces `line` by the next one, as long as lines may be. Says whether there is one.
    fn next_line(&mut self, line: &mut Vec<u8>) -> Result<bool, String> {
        line.clear();
        let most = LINE_BYTES_MAX as u64;
        let read = (&mut self.input).take(most).read_until(b'\n', line).map_err(|error| error.to_string())?;
        self.lines += u64::from(read > 0);
        // What editors and file transfers change in a text is no damage.
        if line.ends_with(b"\r\n") {
            line.remove(line.len() - 2);
        }
        if self.lines == 1 && line.starts_with(BYTE_ORDER_MARK) {
            line.drain(..BYTE_ORDER_MARK.len());
        }
        Ok(read > 0)
    }

    /// Replaces `line` by the next one, with its end. An error says what is wrong with the file.
    pub(super) fn read_line(&mut self, line: &mut Vec<u8>) -> Result<Line, String> {
        self.next_line(line)?;
        let Some(keys) = self.keys else {
            let first = serde_json::from_slice::<FirstJson>(line).map_err(|_| foreign(line))?;
            if first.keva_snapshot != VERSION {
                return Err(String::from("a newer version of Keva has made it; use that one"));
            }
            (self.keys, self.revision) = (Some(first.keys), first.revision);
            self.checksum = crc32c::crc32c(line);
            return Ok(Line::First);
        };
        if self.read == keys && !line.ends_with(b"\n") {
            // Shells and editors remove the last line end.
            line.push(b'\n');
        }
        if !line.ends_with(b"\n") {
            return Err(format!("it is not whole: it ends after {} of {keys} keys", self.read));
        }
        if self.read < keys {
            self.read += 1;
            self.checksum = crc32c::crc32c_append(self.checksum, line);
            return Ok(Line::Key);
        }
        if *line != format!("{{\"crc32c\":\"{:08x}\"}}\n", self.checksum).into_bytes() {
            return Err(String::from("it is damaged: its checksum is another one"));
        }
        Ok(Line::Last)
    }
}

/// What a file is that does not begin as a snapshot does.
fn foreign(line: &[u8]) -> &'static str {
    match line {
        [] => "it is empty",
        [0x1f, 0x8b, ..] => "it is compressed: unpack it first, with gunzip",
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
            "it was saved as UTF-16: change it back first, with iconv -f UTF-16 -t UTF-8"
        }
        _ => "it is no snapshot of Keva",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(file: &[u8]) -> Result<Vec<Line>, String> {
        let mut file = SnapshotFile::new(file);
        let (mut lines, mut line) = (Vec::new(), Vec::new());
        while lines.last() != Some(&Line::Last) {
            lines.push(file.read_line(&mut line)?);
        }
        Ok(lines)
    }

    #[test]
    fn every_damaged_or_missing_byte_is_noticed() {
        let body = "{\"keva_snapshot\":1,\"revision\":7,\"keys\":2}\n{\"put\":\"a\",\"value\":\"1\"}\n{\"put\":\"b\",\"value\":\"\"}\n";
        let file = format!("{body}{{\"crc32c\":\"{:08x}\"}}\n", crc32c::crc32c(body.as_bytes())).into_bytes();
        assert_eq!(read(&file), Ok(vec![Line::First, Line::Key, Line::Key, Line::Last]));
        let without_end = &file[..file.len() - 1];
        assert_eq!(read(without_end), read(&file), "all of it but the last line end");
        for len in 0..without_end.len() {
            assert!(read(&file[..len]).is_err(), "{len} bytes of it");
        }
        for place in 0..file.len() {
            let mut damaged = file.clone();
            damaged[place] ^= 1;
            assert!(read(&damaged).is_err(), "byte {place}");
        }
        let check_end = |file: &[u8]| {
            let mut snapshot = SnapshotFile::new(file);
            while snapshot.read_line(&mut Vec::new()).expect("it is whole") != Line::Last {}
            snapshot.check_end()
        };
        assert_eq!(check_end(&file), Ok(()));
        assert_eq!(check_end(&[&file[..], b"\n \n"].concat()), Ok(()));
        for (rest, reason) in [(&file[..], "tail -n +5"), (b"\nx", "in line 6")] {
            let error = check_end(&[&file, rest].concat()).expect_err("there is more");
            assert!(error.contains(reason), "{error}");
        }
        let newer = String::from_utf8(file).expect("text").replacen(":1", ":2", 1);
        assert!(read(newer.as_bytes()).is_err_and(|reason| reason.contains("newer version")));
    }

    #[test]
    fn the_longest_key_and_value_are_one_line() {
        // A control character takes six bytes in JSON.
        let bytes = |count: usize| std::io::repeat(b'x').take(6 * count as u64);
        let file = b"{\"keva_snapshot\":1,\"revision\":7,\"keys\":1}\n{\"put\":\""
            .chain(bytes(KEY_BYTES_MAX))
            .chain(&b"\",\"value\":\""[..])
            .chain(bytes(VALUE_BYTES_MAX))
            .chain(&b"\"}\n"[..]);
        let (mut file, mut line) = (SnapshotFile::new(std::io::BufReader::new(file)), Vec::new());
        assert_eq!([(); 2].map(|()| file.read_line(&mut line)), [Ok(Line::First), Ok(Line::Key)]);
    }
}
