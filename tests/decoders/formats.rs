//! Everything that Keva has ever stored or sent must stay readable. `formats/` keeps samples: one file for each
//! [`LEVEL`](keva::common::limits::levels::LEVEL), and one for each addition since. Fields may be added, which older versions
//! ignore. Nothing else may change.
//!
//! `links/` has recorded links between nodes: the response to the greeting, the greeting, and all messages. `level-1.*` are
//! from c0db91e, `level-2.*` from ecee644, in a cluster that stores tokens, `level-3.*` from 0d3dfb8, and `level-4.*`
//! from ebea0d0.
//!
//! After an addition, run `cargo test --test decoders -- --ignored keep` and commit the new samples.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use keva::common::limits::levels::LEVEL;
use keva::common::secrets::{Keyring, Secret};
use keva::common::util::rng::Rng;
use keva::node::kv::command::Command;
use keva::node::kv::payload::Payload;
use keva::node::kv::store::Store;
use keva::node::peer::frame::{FRAME_PREFIX_BYTES, decode_frame, encode_frame};
use keva::node::peer::greeting::Greeting;
use keva::node::peer::seal::Seal;
use keva::node::raft::entry::EntryKind;
use keva::node::raft::members::Configuration;
use keva::node::raft::message::{Envelope, Message};
use keva::node::raft::types::{EntryId, Index, NodeId, Term};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use serde_json::Value;

use crate::bytes::u32_at;
use crate::{frame, greeting, payload, snapshot};
use support::members::voters;
use support::sim_disk::SimDisk;
use support::storage_fixture::{
    append_synced, contents, must_open, set_term, snapshot_contents, take_snapshot,
};

const GREETING_PREFIX_BYTES: usize = 16;
/// Fields of a greeting that are no longer sent, because the last release neither reads nor requires them.
const UNREAD_FIELDS: [&str; 1] = ["yields"];

#[derive(Serialize, Deserialize)]
struct Samples {
    greetings: Vec<ByteBuf>,
    secret: String,
    opening: ByteBuf,
    frames: Vec<ByteBuf>,
    members: ByteBuf,
    payloads: Vec<ByteBuf>,
    states: Vec<ByteBuf>,
    /// Each file of a working directory without the zeros at its end, and its length.
    files: BTreeMap<String, (usize, ByteBuf)>,
    /// Terms and payloads of the log in that directory.
    log: Vec<(u64, ByteBuf)>,
    snapshot: ByteBuf,
}

fn directory() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/decoders/formats")
}

/// The bytes of each file whose name has this prefix.
fn files(directory: &Path, prefix: &str) -> Vec<Vec<u8>> {
    let files = fs::read_dir(directory).expect("it is a part of the sources");
    let paths = files.map(|file| file.expect("it can be listed").path());
    let paths =
        paths.filter(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(prefix)));
    let files: Vec<_> = paths.map(|path| fs::read(path).expect("it can be read")).collect();
    assert!(!files.is_empty());
    files
}

/// An encoded configuration of the newest level.
fn members_with_removals() -> Vec<u8> {
    let mut fields = serde_json::to_value(voters(3, 1_000)).expect("plain data");
    fields["level"] = LEVEL.into();
    fields["removed"] = vec![9, 8].into();
    serde_json::from_value::<Configuration>(fields).expect("a configuration").encode()
}

/// Samples of the current formats.
fn samples() -> Samples {
    let rng = &mut Rng::new(7);
    let secret = Secret::random();
    let disk = SimDisk::default();
    let mut storage = must_open(&disk, 1);
    set_term(&mut storage, 3);
    append_synced(&mut storage, 3, &[b"one", &[2; 900], &[3; 976], b"four"]);
    take_snapshot(&mut storage, EntryId::new(Term(3), Index(2)), b"the state", false)
        .expect("the disk is healthy");
    append_synced(&mut storage, 3, &[b"five"]);
    let log = contents(&storage).into_iter().map(|(term, payload)| (term, payload.into())).collect();
    let (_, snapshot) = snapshot_contents(&storage).expect("it was just taken");
    drop(storage);
    let file = |name: String| {
        let mut bytes = disk.bytes(&name);
        let len = bytes.len();
        bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
        (name, (len, bytes.into()))
    };
    Samples {
        greetings: greeting::corpus().into_iter().map(ByteBuf::from).collect(),
        opening: Seal::open(&secret).1.into(),
        secret: secret.to_text(),
        frames: (0..4 * frame::KINDS).map(|number| frame::frame(rng, number % frame::KINDS).into()).collect(),
        members: members_with_removals().into(),
        payloads: (0..320).map(|_| payload::valid(rng).into()).collect(),
        states: (0..5)
            .map(|_| snapshot::valid(rng))
            .chain([snapshot::with_every_section()])
            .map(ByteBuf::from)
            .collect(),
        files: disk.names().into_iter().map(file).collect(),
        log,
        snapshot: snapshot.into(),
    }
}

/// Whether `new` contains everything in `old`.
fn has_grown(old: &Value, new: &Value) -> bool {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            old.iter().all(|(name, old)| new.get(name).is_some_and(|new| has_grown(old, new)))
        }
        (Value::Array(old), Value::Array(new)) => {
            old.len() == new.len() && old.iter().zip(new).all(|(old, new)| has_grown(old, new))
        }
        _ => old == new,
    }
}

/// Compares MessagePack with field names.
fn assert_grown(old: &[u8], new: &[u8]) {
    let [mut old, new] = [old, new].map(|bytes| rmp_serde::from_slice(bytes).expect("it was just read"));
    if let Value::Object(fields) = &mut old {
        fields.retain(|name, _| !UNREAD_FIELDS.contains(&name.as_str()));
    }
    assert!(has_grown(&old, &new), "{old} became {new}");
}

/// The same MessagePack as a later version may write it: with one more field everywhere.
fn with_news(bytes: &[u8]) -> Vec<u8> {
    fn add(value: &mut Value) {
        match value {
            Value::Object(fields) => {
                fields.values_mut().for_each(add);
                // The name of an enum variant is not a field.
                if fields.keys().all(|name| name.starts_with(|first: char| first.is_lowercase())) {
                    fields.insert("later".into(), vec![1, 2].into());
                }
            }
            Value::Array(values) => values.iter_mut().for_each(add),
            _ => {}
        }
    }
    let mut value = rmp_serde::from_slice(bytes).expect("it was just read");
    add(&mut value);
    rmp_serde::to_vec(&value).expect("plain data")
}

/// Checks the greeting that `old` begins with, and gives its length.
fn check_greeting(old: &[u8]) -> usize {
    let (greeting, len) = Greeting::decode(old).expect("greetings stay").expect("it is whole");
    let (mut new, old) = (Vec::new(), &old[..len]);
    greeting.encode(&mut new);
    match &greeting {
        Greeting::Hello(_) | Greeting::Welcome(_) => {
            let (prefix, body) = old.split_at(GREETING_PREFIX_BYTES);
            assert_grown(body, &new[GREETING_PREFIX_BYTES..]);
            let mut newer = [prefix, &with_news(body)].concat();
            greeting::reseal(&mut newer);
            assert_eq!(Greeting::decode(&newer), Ok(Some((greeting, newer.len()))));
        }
        _ => assert_eq!(new, old),
    }
    len
}

/// The same for a message.
fn check_frame(old: &[u8]) -> (Envelope, usize) {
    let decode = |frame: &[u8]| {
        decode_frame(frame, NodeId(1), NodeId(2)).expect("messages stay").expect("it is whole")
    };
    let (envelope, len) = decode(old);
    let mut new = Vec::new();
    encode_frame(&envelope, &mut new);
    // A short header has no field names, and that of a renewal's response has a byte string, which JSON cannot hold.
    if is_short(old) || matches!(envelope.message, Message::RenewResponse { .. }) {
        assert_eq!(new, old[..len]);
        return (envelope, len);
    }
    // Earlier releases sent such a message with field names.
    if is_short(&new) {
        return (envelope, len);
    }

    let [(old, old_tail), (new, new_tail)] = [&old[..len], &new].map(|frame| {
        let header_len = u32_at(frame, 8).expect("there is a prefix") as usize;
        frame[FRAME_PREFIX_BYTES..].split_at(header_len)
    });
    assert_grown(old, new);
    assert_eq!(old_tail, new_tail);
    let header = with_news(old);
    let mut newer = [&[0; 8][..], &(header.len() as u32).to_le_bytes(), &header, old_tail].concat();
    frame::reseal(&mut newer);
    assert_eq!(decode(&newer).0, envelope);
    (envelope, len)
}

/// Whether the frame's header has the short form, which begins with a letter.
fn is_short(frame: &[u8]) -> bool {
    frame[FRAME_PREFIX_BYTES].is_ascii_alphabetic()
}

fn check_link(samples: &Samples) {
    samples.greetings.iter().for_each(|old| assert_eq!(check_greeting(old), old.len()));
    samples.frames.iter().for_each(|old| assert_eq!(check_frame(old).1, old.len()));
    let secrets = Keyring::parse(&samples.secret).expect("secrets stay");
    assert!(Seal::accept(&secrets, &samples.opening).is_ok(), "the handshake stays");
}

fn check_contents(samples: &Samples) {
    let members = Configuration::decode(&samples.members).expect("lists of members stay");
    assert_grown(&samples.members[1..], &members.encode()[1..]);
    let newer = [&samples.members[..1], &with_news(&samples.members[1..])].concat();
    assert_eq!(Configuration::decode(&newer), Ok(members));
    for old in &samples.payloads {
        let payload = Payload::decode(old).expect("commands stay");
        assert_eq!(payload.encode(), old[..]);
    }
    for old in &samples.states {
        let mut state = Store::restore(old).expect("states stay");
        assert_eq!(snapshot::snapshot(&mut state), old[..]);
    }
}

fn check_files(samples: &Samples) {
    let disk = SimDisk::default();
    for (name, (len, bytes)) in &samples.files {
        let mut bytes = bytes.to_vec();
        bytes.resize(*len, 0);
        disk.put(name, &bytes);
    }
    let storage = must_open(&disk, 2);
    let log: Vec<_> = samples.log.iter().map(|(term, payload)| (*term, payload.to_vec())).collect();
    assert_eq!(contents(&storage), log);
    assert_eq!(snapshot_contents(&storage).map(|(_, bytes)| bytes), Some(samples.snapshot.to_vec()));
}

#[test]
fn formats_only_grow() {
    let kept = files(&directory(), "level-");
    let kept = kept.iter().map(|file| rmp_serde::from_slice(file).expect("it was written by keep"));
    for samples in kept.chain([samples()]) {
        check_link(&samples);
        check_contents(&samples);
        check_files(&samples);
    }
}

/// Samples protect only the formats that they contain.
#[test]
fn the_kept_samples_have_writers_and_versions() {
    let mut writes = Vec::new();
    let mut states = Vec::new();
    for file in files(&directory(), "level-3") {
        let samples: Samples = rmp_serde::from_slice(&file).expect("it was written by keep");
        writes.extend(samples.payloads.iter().map(|old| Payload::decode(old).expect("commands stay").write));
        states.extend(samples.states.iter().map(|old| Store::restore(old).expect("states stay")));
    }

    let has = |is_wanted: fn(&Command) -> bool| writes.iter().any(|write| is_wanted(&write.command));
    assert!(has(|command| matches!(command, Command::Forget { .. })));
    assert!(has(|command| matches!(command, Command::ForgetPrefix { .. })));
    assert!(has(|command| matches!(command, Command::KeepVersions { .. })));
    assert!(has(|command| matches!(command, Command::LimitVersions(_))));
    assert!(writes.iter().any(|write| write.attribution.is_some() && write.command.level() == 1));
    assert!(states.iter().any(|state| state.versions().iter().any(|version| version.kept().is_some())));
}

/// Checks the recorded links of a level, and returns their messages.
fn recorded_messages(level: u16) -> Vec<Envelope> {
    let mut messages = Vec::new();
    for link in files(&directory().with_file_name("links"), &format!("level-{level}.")) {
        let mut rest = &link[..];
        for _ in 0..2 {
            rest = &rest[check_greeting(rest)..];
        }
        while !rest.is_empty() {
            let (envelope, len) = check_frame(rest);
            messages.push(envelope);
            rest = &rest[len..];
        }
    }
    messages
}

#[test]
fn recorded_links_are_understood() {
    assert!(recorded_commands(1).iter().any(|command| matches!(command, Command::Put { .. })));
}

/// Checks the entries on the recorded links of a level, and returns their commands.
fn recorded_commands(level: u16) -> Vec<Command> {
    let mut commands = Vec::new();
    for envelope in recorded_messages(level) {
        let Message::AppendEntries { entries, .. } = envelope.message else { continue };
        for entry in entries.iter() {
            if entry.kind() == EntryKind::Configuration {
                let members = Configuration::decode(entry.payload()).expect("lists of members stay");
                assert_grown(&entry.payload()[1..], &members.encode()[1..]);
                assert!(level < 3 || members.encode() == entry.payload(), "{members:?} has other bytes");
            } else if entry.kind() == EntryKind::Command {
                let payload = Payload::decode(entry.payload()).expect("commands stay");
                assert_eq!(payload.encode(), entry.payload());
                commands.push(payload.write.command);
            }
        }
    }
    commands
}

#[test]
fn recorded_links_with_tokens_are_understood() {
    let commands = recorded_commands(2);
    assert!(commands.iter().any(|command| command.level() == 2), "{commands:?}");
}

#[test]
fn recorded_links_of_level_3_are_understood() {
    let commands = recorded_commands(3);
    assert!(commands.contains(&Command::Upgrade), "{commands:?}");
    assert!(commands.iter().any(|command| command.wait_ms().is_some()), "{commands:?}");
}

#[test]
fn recorded_links_of_level_4_are_understood() {
    let commands = recorded_commands(4);
    assert!(commands.iter().any(|command| matches!(command, Command::Forget { .. })), "{commands:?}");
}

#[test]
#[ignore = "writes samples of what is there now"]
fn keep() {
    let mut parts = (0..).map(|part| directory().join(format!("level-{LEVEL}.{part}")));
    let path = parts.find(|path| !path.exists()).expect("there are numbers enough");
    fs::create_dir_all(directory()).expect("the sources can be written");
    fs::write(path, rmp_serde::to_vec(&samples()).expect("plain data")).expect("the sources can be written");
}

/// Why three voters are refused after `change`.
fn refusal_of_members(change: impl FnOnce(&mut serde_json::Value)) -> String {
    let mut fields = serde_json::to_value(voters(3, 1_000)).expect("plain data");
    change(&mut fields);
    let encoded = serde_json::from_value::<Configuration>(fields).expect("a configuration").encode();
    Configuration::decode(&encoded).expect_err("it is refused")
}

#[test]
fn members_of_a_later_release_are_refused() {
    assert!(
        refusal_of_members(|fields| fields["level"] = (LEVEL + 1).into()).contains("the cluster has format")
    );

    let mut encoded = members_with_removals();
    encoded[0] += 1;
    assert!(Configuration::decode(&encoded).expect_err("it is refused").contains("has version"));
}

/// It would count twice for a majority.
#[test]
fn a_member_that_is_listed_twice_is_refused() {
    let reason = refusal_of_members(|fields| fields["members"][1] = fields["members"][0].clone());
    assert!(reason.contains("not sorted"), "{reason}");
}

#[test]
fn members_without_a_voter_are_refused() {
    let reason = refusal_of_members(|fields| fields["members"] = serde_json::json!([]));
    assert!(reason.contains("has no voter"), "{reason}");
}
