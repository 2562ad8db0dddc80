//! Who has made a change and when, and which clients may learn that.

use std::collections::{BTreeMap, BTreeSet};

use keva::node::kv::attribution::{Attribution, TIME_S_MAX};
use keva::node::kv::payload::Payload;
use keva::node::raft::entry::{Entry, EntryKind};
use keva::node::raft::types::{Index, NodeId};
use serde_json::Value;

use crate::runner::plan::{Class, Plan};
use crate::workloads::response::Head;

/// The administrator's token, from keva.toml. The text of each token there is its name.
pub(crate) const ADMINISTRATOR: &str = "administrator";
/// The keys of auditors begin with it.
pub(crate) const AUDITED_PREFIX: &str = "h/";
/// The further tokens of a run with [`Plan::has_private_keys`], and what each may write.
pub(crate) const OWNERS: [(&str, &str); 2] = [("web", "h/web/"), ("db", "h/db/")];
/// What every client may write in such a run: all keys that are in use, except those of auditors.
pub(crate) const PUBLIC_PREFIXES: [&str; 7] = ["c", "k", "l", "n", "r", "s", "t"];

/// The rights of a client. Every client may read all keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Caller {
    pub(crate) token: Option<&'static str>,
    has_private_keys: bool,
}

/// What a response says about the writer of a key.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Shown {
    writer: Option<String>,
    time_s: Option<u64>,
}

impl Shown {
    pub(crate) fn in_head(head: &Head) -> Shown {
        Shown { writer: head.writer.clone(), time_s: head.written.as_deref().map(parse_time) }
    }

    pub(crate) fn in_json(object: &Value) -> Shown {
        let writer = object["writer"].as_str().map(str::to_owned);
        Shown { writer, time_s: object["written"].as_str().map(parse_time) }
    }
}

fn parse_time(text: &str) -> u64 {
    let time: jiff::civil::DateTime =
        text.strip_suffix('Z').and_then(|time| time.parse().ok()).expect("a time is in UTC");
    let since_1970 = time.duration_since(jiff::civil::date(1970, 1, 1).at(0, 0, 0, 0));
    u64::try_from(since_1970.as_secs()).expect("no time is before 1970")
}

impl Caller {
    pub(crate) fn new(plan: &Plan, token: Option<&'static str>) -> Caller {
        Caller { token, has_private_keys: plan.has_private_keys() }
    }

    /// Whether it may write all keys that begin with `prefix`.
    pub(crate) fn may_write(self, prefix: &str) -> bool {
        if !self.has_private_keys || self.token == Some(ADMINISTRATOR) {
            return true;
        }

        let is_own = OWNERS.iter().any(|(name, own)| self.token == Some(name) && prefix.starts_with(own));
        is_own || PUBLIC_PREFIXES.iter().any(|public| prefix.starts_with(public))
    }

    /// What it must be shown of a change of `key`: the time, and the writer only if it may write the key.
    pub(crate) fn view(self, key: &str, attribution: Option<&Attribution>) -> Shown {
        let Some(Attribution { writer, time_s }) = attribution else {
            return Shown { writer: None, time_s: None };
        };
        let writer = if self.may_write(key) { Some(writer.to_string()) } else { None };
        Shown { writer, time_s: Some(*time_s) }
    }
}

/// The client that has sent a write.
#[derive(Debug)]
struct Sender {
    name: String,
    /// How many other writes were sent before it.
    number: usize,
}

/// Compares the attributions in the log with the clients and the wall clocks.
#[derive(Debug, Default)]
pub(crate) struct Writers {
    /// By tag.
    senders: BTreeMap<u64, Sender>,
    /// Each host with each time that its wall clock has shown.
    times: BTreeSet<(usize, u64)>,
    has_wall_clocks: bool,
    is_founded_at_level_3: bool,
    /// The entry that has raised the level from below 3.
    pub(super) upgrade: Option<Index>,
    /// For each node whose process has applied that entry: how many writes had been sent by then. A node that is
    /// behind may not know of the upgrade, and then sends no attribution.
    upgraded: BTreeMap<NodeId, usize>,
}

impl Writers {
    pub(crate) fn new(plan: &Plan) -> Writers {
        Writers {
            has_wall_clocks: plan.classes.has(Class::History),
            is_founded_at_level_3: !plan.classes.has(Class::Upgrade),
            ..Writers::default()
        }
    }

    /// A client sends the write with this tag.
    pub(crate) fn on_sent(&mut self, tag: u64, name: String) {
        let number = self.senders.len();
        self.senders.entry(tag).or_insert(Sender { name, number });
    }

    /// A node's process has applied the log up to `applied`. That of a new process may be less than before.
    pub(super) fn on_applied(&mut self, node: NodeId, applied: Index) {
        if self.upgrade.is_some_and(|upgrade| upgrade <= applied) {
            self.upgraded.entry(node).or_insert(self.senders.len());
        } else {
            self.upgraded.remove(&node);
        }
    }

    pub(crate) fn on_wall_clock(&mut self, node: usize, time_s: u64) {
        self.times.insert((node, time_s.min(TIME_S_MAX)));
    }

    /// `leader` has created this entry, so its time is from that node's wall clock.
    pub(super) fn check_time(&self, leader: usize, entry: &Entry<'_>) {
        if !self.has_wall_clocks || entry.kind() != EntryKind::Command {
            return;
        }

        let payload = Payload::decode(entry.payload()).expect("only valid commands are logged");
        if let Some(Attribution { time_s, .. }) = payload.write.attribution {
            let was_shown = self.times.contains(&(leader, time_s));
            assert!(was_shown, "entry {} has the time {time_s}, which its leader never had", entry.id());
        }
    }

    /// The committed write with this tag names the client that has sent it.
    pub(super) fn check_writer(&self, index: u64, tag: u64, payload: &Payload) {
        // The requests of the final phases are not recorded.
        let Some(sender) = self.senders.get(&tag) else { return };
        let attribution = &payload.write.attribution;
        let knew_upgrade = self.upgraded.get(&payload.id.origin).is_some_and(|sent| *sent <= sender.number);
        let is_right = match attribution {
            Some(attribution) => *attribution.writer == sender.name,
            None => !self.is_founded_at_level_3 && !knew_upgrade,
        };
        assert!(is_right, "entry {index} is from {sender:?}, and has {attribution:?}");
    }
}
