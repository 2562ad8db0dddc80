//! A state machine that numbers its own entries.

use keva::common::util::time::LogicalTime;
use keva::node::kv::attribution::Attribution;
use keva::node::kv::command::{Command, Write};
use keva::node::kv::outcome::Applied;
use keva::node::kv::payload::Payload;
use keva::node::kv::recent_changes::{Change, ChangeKind};
use keva::node::kv::session::WriteId;
use keva::node::kv::store::Store;
use keva::node::raft::types::{Incarnation, NodeId};

/// The time of the writes that have a writer.
pub(crate) const WRITTEN_S: u64 = 1_798_272_000;

pub(crate) fn id(origin: u64, incarnation: u64, seq: u64) -> WriteId {
    WriteId { origin: NodeId(origin), incarnation: Incarnation(incarnation), seq }
}

/// A payload with time 0.
pub(crate) fn payload(id: WriteId, command: Command) -> Payload {
    Payload { id, time: LogicalTime(0), write: command.into() }
}

/// Applies commands of one origin, starting at index 1.
pub(crate) fn applied(commands: Vec<Command>) -> Store {
    Machine::after(commands).store
}

/// For each change: its key, its kind, and whether it is the last one of its entry.
pub(crate) fn summary(changes: &[Change]) -> Vec<(&str, &str, bool)> {
    let kind = |change: &Change| match &change.kind {
        ChangeKind::Put(_) => "put",
        ChangeKind::Delete => "delete",
        ChangeKind::Expire => "expire",
        ChangeKind::Forgotten => "forgotten",
        ChangeKind::Erased => "erased",
    };
    changes.iter().map(|change| (&*change.key, kind(change), change.is_last)).collect()
}

/// A state machine whose entries come one after the other, from one origin.
#[derive(Default)]
pub(crate) struct Machine {
    pub(crate) store: Store,
}

impl Machine {
    pub(crate) fn after(commands: Vec<Command>) -> Machine {
        let mut state = Machine::default();
        for command in commands {
            let _ = state.run(command);
        }
        state
    }

    /// Takes the changes of the last entry.
    pub(crate) fn changes(&mut self) -> Vec<Change> {
        self.store.take_changes().map(Vec::from_iter).expect("the changes have no bound")
    }

    /// Applies a command with time 0.
    pub(crate) fn run(&mut self, command: Command) -> Applied {
        self.run_at(0, command)
    }

    pub(crate) fn run_at(&mut self, time: u64, command: Command) -> Applied {
        self.write(time, command.into())
    }

    /// Applies a command with an idempotency key.
    pub(crate) fn run_once(&mut self, time: u64, key: &str, command: Command) -> Applied {
        self.write(time, Write::new(command, Some(key.into())))
    }

    /// Applies a command with an attribution.
    pub(crate) fn run_as(&mut self, writer: &str, command: Command) -> Applied {
        let attribution = Some(Attribution { writer: writer.into(), time_s: WRITTEN_S });
        self.write(0, Write { attribution, ..command.into() })
    }

    /// Applies a command with an attribution at this time, and asks for a record of it.
    pub(crate) fn run_recorded(&mut self, time: u64, command: Command) -> Applied {
        let attribution = Some(Attribution { writer: "web".into(), time_s: WRITTEN_S });
        self.write(time, Write { attribution, is_recorded: true, ..command.into() })
    }

    fn write(&mut self, time: u64, write: Write) -> Applied {
        assert_eq!(write.check(), Ok(()));
        let index = self.store.applied_index().next();
        let seq = if write.command.is_internal() { 0 } else { index.0 };
        self.store.apply(index, Payload { id: id(1, 1, seq), time: LogicalTime(time), write })
    }

    pub(crate) fn value(&self, key: &str) -> Option<Vec<u8>> {
        self.store.get(key).map(|item| item.value.to_vec())
    }
}
