//! Reads and verifies the output of `GET /v1/snapshot` line by line. `api::keys::backup` writes and documents
//! the format.

use std::io::{BufRead, Read as _};

use serde::Deserialize;

use crate::client::transaction::Operation;
use crate::client::value_json::LINE_BYTES_MAX;
use crate::common::limits::{BACKUP_BEGINNING, BACKUP_FORMAT_VERSION};
use crate::tools::terminal::progress::ProgressMeter;

pub(super) const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The kind of a line in a backup file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Line {
    First,
    /// One key, in the form of a transaction's `put` operation.
    Key,
    /// The last line, whose checksum was verified.
    Last,
}

/// The first line of a backup: its format version, and what it contains.
#[derive(Deserialize)]
struct FirstJson {
    keva_snapshot: u32,
    revision: u64,
    keys: u64,
    cluster: Option<String>,
    history_keep: Option<u64>,
    #[serde(default)]
    needs_tokens: bool,
}

/// A reader for a snapshot.
#[derive(Debug)]
pub(crate) struct SnapshotFile<R> {
    input: R,
    /// Reports how many keys were read.
    pub(crate) progress: ProgressMeter,
    /// The number of keys. `None` until the first line is read.
    pub(crate) keys: Option<u64>,
    /// The cluster's revision when the snapshot was taken. 0 until the first line is read.
    pub(crate) revision: u64,
    /// The ID of the cluster. Backups of earlier releases have none.
    pub(crate) cluster: Option<String>,
    /// The value of `keva history --keep` in bytes, if the backup has one that is not the default.
    pub(crate) history_keep: Option<u64>,
    /// Whether the backup says that its node checked tokens.
    pub(crate) needs_tokens: bool,
    /// Keys read so far.
    read: u64,
    /// Checksum of the lines read so far.
    checksum: u32,
    /// Lines read so far.
    lines: u64,
}

impl<R: BufRead> SnapshotFile<R> {
    pub(crate) fn new(input: R) -> SnapshotFile<R> {
        SnapshotFile {
            input,
            progress: ProgressMeter::default(),
            keys: None,
            revision: 0,
            cluster: None,
            history_keep: None,
            needs_tokens: false,
            read: 0,
            checksum: 0,
            lines: 0,
        }
    }

    /// Checks that only blank lines follow the last line. If several snapshots were appended to one file, the
    /// first is the oldest and probably not the one that the user wants.
    pub(crate) fn check_end(mut self) -> Result<(), String> {
        let mut line = Vec::new();
        let mut newest_snapshot = None;
        let mut first_surplus = None;
        while self.next_line(&mut line)? {
            if line.starts_with(BACKUP_BEGINNING.as_bytes()) {
                newest_snapshot = Some(self.lines);
            }
            if first_surplus.is_none() && !line.trim_ascii().is_empty() {
                first_surplus = Some(self.lines);
            }
        }

        if let Some(number) = newest_snapshot {
            return Err(format!(
                "it has several snapshots; copy the newest to a separate file with tail -n +{number}"
            ));
        }
        if let Some(number) = first_surplus {
            return Err(format!("it has data after its end, in line {number}"));
        }
        Ok(())
    }

    /// Reads the next line into `line`, up to the length limit. Returns `false` at the end of the input.
    fn next_line(&mut self, line: &mut Vec<u8>) -> Result<bool, String> {
        line.clear();
        let mut input = (&mut self.input).take(LINE_BYTES_MAX as u64);
        let read = input.read_until(b'\n', line).map_err(|error| error.to_string())?;
        if read == 0 {
            return Ok(false);
        }
        self.lines += 1;

        // Accept CRLF and a byte-order mark, which editors and file transfers may add.
        if line.ends_with(b"\r\n") {
            line.remove(line.len() - 2);
        }
        if self.lines == 1 && line.starts_with(BYTE_ORDER_MARK) {
            line.drain(..BYTE_ORDER_MARK.len());
        }
        Ok(true)
    }

    /// Reads and verifies the next line, including its newline. An error describes what is wrong with the
    /// file.
    pub(crate) fn read_line(&mut self, line: &mut Vec<u8>) -> Result<Line, String> {
        self.next_line(line)?;
        let Some(keys) = self.keys else {
            self.read_first(line)?;
            return Ok(Line::First);
        };

        if self.read == keys && !line.ends_with(b"\n") {
            // Shells and editors may remove the final newline.
            line.push(b'\n');
        }
        if !line.ends_with(b"\n") {
            return Err(format!("it is incomplete: it ends after {} of {keys} keys", self.read));
        }

        if self.read < keys {
            self.read += 1;
            self.progress.report(self.read, keys);
            self.checksum = crc32c::crc32c_append(self.checksum, line);
            return Ok(Line::Key);
        }

        let checksum_line = format!("{{\"crc32c\":\"{:08x}\"}}\n", self.checksum);
        if line.as_slice() != checksum_line.as_bytes() {
            return Err(String::from("it is damaged: its checksum does not match"));
        }
        Ok(Line::Last)
    }

    /// Reads the next key. `None` after the last one, once the checksum is verified.
    pub(crate) fn next_key(&mut self) -> Result<Option<Operation>, String> {
        let mut line = Vec::new();
        loop {
            match self.read_line(&mut line)? {
                Line::First => {}
                Line::Key => break,
                Line::Last => return Ok(None),
            }
        }

        let parsed = Operation::parse_put(line);
        if parsed.is_err() {
            // The file is probably damaged or incomplete, and its end tells which.
            while self.read_line(&mut Vec::new())? != Line::Last {}
        }
        parsed.map(Some)
    }

    fn read_first(&mut self, line: &[u8]) -> Result<(), String> {
        let first: FirstJson = serde_json::from_slice(line).map_err(|_| describe_format(line))?;
        if first.keva_snapshot != BACKUP_FORMAT_VERSION {
            return Err(String::from("a newer version of Keva created it; use that version"));
        }

        self.keys = Some(first.keys);
        self.revision = first.revision;
        self.cluster = first.cluster;
        self.history_keep = first.history_keep;
        self.needs_tokens = first.needs_tokens;
        self.checksum = crc32c::crc32c(line);
        Ok(())
    }
}

/// Describes a file that does not start like a snapshot.
fn describe_format(line: &[u8]) -> &'static str {
    match line {
        [] => "it is empty",
        [0x1f, 0x8b, ..] => "it is compressed: unpack it first, with gunzip",
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => "it is UTF-16: convert it with iconv -f UTF-16 -t UTF-8",
        _ => "it is not a Keva backup",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

    fn read(file: &[u8]) -> Result<Vec<Line>, String> {
        let mut file = SnapshotFile::new(file);
        let mut lines = Vec::new();
        let mut line = Vec::new();
        while lines.last() != Some(&Line::Last) {
            lines.push(file.read_line(&mut line)?);
        }
        Ok(lines)
    }

    fn check_end(file: &[u8]) -> Result<(), String> {
        let mut snapshot = SnapshotFile::new(file);
        while snapshot.read_line(&mut Vec::new()).expect("it is whole") != Line::Last {}
        snapshot.check_end()
    }

    #[test]
    fn every_damaged_or_missing_byte_is_noticed() {
        let body = concat!(
            "{\"keva_snapshot\":1,\"revision\":7,\"keys\":2}\n",
            "{\"put\":\"a\",\"value\":\"1\"}\n",
            "{\"put\":\"b\",\"value\":\"\"}\n",
        );
        let file = format!("{body}{{\"crc32c\":\"{:08x}\"}}\n", crc32c::crc32c(body.as_bytes())).into_bytes();
        assert_eq!(read(&file), Ok(vec![Line::First, Line::Key, Line::Key, Line::Last]));

        let without_end = &file[..file.len() - 1];
        assert_eq!(read(without_end), read(&file), "all of it but the last line end");
        for len in 0..without_end.len() {
            assert!(read(&file[..len]).is_err(), "{len} bytes of it");
        }

        for index in 0..file.len() {
            let mut damaged = file.clone();
            damaged[index] ^= 1;
            assert!(read(&damaged).is_err(), "byte {index}");
        }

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

        let mut file = SnapshotFile::new(std::io::BufReader::new(file));
        let mut line = Vec::new();
        assert_eq!(file.read_line(&mut line), Ok(Line::First));
        assert_eq!(file.read_line(&mut line), Ok(Line::Key));
    }
}
