//! How the leader tells the origin of a write that it has rejected the write. `leader/admission.rs` says when.
//!
//! A message would not do, because the write may also be in an earlier leader's log. So the leader appends a
//! *placeholder* with the ID of the write. Once that is applied, the write can never take effect.
//!
//! A placeholder is a [`Command::Reject`]. Below [`REJECT_LEVEL`], it is a transaction that does nothing, whose unused
//! parts give the reason. Other nodes compare those parts, so they must not change. For a reason that it does not know,
//! an origin answers that the write came too late.

use crate::common::limits::levels::REJECT_LEVEL;
use crate::node::kv::command::{Command, Operation, Rejection, Requirement, Transaction};
use crate::node::kv::outcome::{Applied, Refusal};
use crate::node::kv::payload::Payload;
use crate::node::replica::io::{NotApplied, Outcome};

impl Rejection {
    /// The command that the leader of a cluster at `level` logs in place of a rejected write.
    pub(super) fn placeholder(self, level: u16) -> Command {
        if level >= REJECT_LEVEL { Command::Reject(self) } else { self.as_transaction() }
    }

    fn as_transaction(&self) -> Command {
        let reading = |key: &str| Some(vec![Operation::Get { key: key.to_owned() }]);
        let mut conditions = Vec::new();
        let otherwise = match self {
            Rejection::OutcomeDropped => reading("retry"),
            Rejection::Level { old_nodes } => {
                conditions.extend(old_nodes.iter().map(|name| (name.clone(), Requirement::Absent)));
                reading("level")
            }
            Rejection::OutOfMemory => Some(Vec::new()),
            Rejection::OverQuota => reading("quota"),
            Rejection::QueueFull => reading("line"),
            Rejection::DiskFull => None,
        };
        Command::Transaction(Transaction { conditions, then: Vec::new(), otherwise })
    }

    /// The reason that a placeholder gives. A client could send an identical transaction. So use the result only for a
    /// waiting write that this entry has overtaken, and that can therefore never be applied.
    fn from_placeholder(command: &Command) -> Option<Rejection> {
        let transaction = match command {
            Command::Reject(rejection) => return Some(rejection.clone()),
            Command::Transaction(transaction) => transaction,
            _ => return None,
        };
        let old_nodes = transaction.conditions.iter().map(|(name, _)| name.clone()).collect();
        let all = [
            Rejection::OutcomeDropped,
            Rejection::Level { old_nodes },
            Rejection::OutOfMemory,
            Rejection::OverQuota,
            Rejection::QueueFull,
            Rejection::DiskFull,
        ];
        all.into_iter().find(|rejection| rejection.as_transaction() == *command)
    }

    /// The leader's reason for rejecting a waiting write, if the applied entry with `payload` gives one. `has_same_id`
    /// is true if the entry has that write's ID, and false if it has the ID of a later write of the same node.
    pub(super) fn of_overtaken(payload: &[u8], has_same_id: bool) -> Option<Rejection> {
        let rejection = Rejection::from_placeholder(&Payload::decode(payload).ok()?.write.command)?;
        // A lack of space also answers the earlier writes of the origin.
        let is_for_all = matches!(rejection, Rejection::DiskFull | Rejection::OutOfMemory);
        if has_same_id || is_for_all { Some(rejection) } else { None }
    }

    pub(super) fn outcome(self) -> Outcome {
        match self {
            Rejection::DiskFull => Outcome::NotApplied(NotApplied::DiskFull),
            Rejection::OutOfMemory => Outcome::NotApplied(NotApplied::OutOfMemory),
            Rejection::OverQuota => Outcome::NotApplied(NotApplied::OverQuota),
            Rejection::OutcomeDropped => Outcome::AnswerGone,
            Rejection::QueueFull => Outcome::Applied(Applied::Refused(Refusal::QueueFull)),
            Rejection::Level { old_nodes } if old_nodes.is_empty() => {
                Outcome::NotApplied(NotApplied::TooLate)
            }
            Rejection::Level { old_nodes } => Outcome::NodesTooOld(old_nodes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::util::pack::pack;

    #[test]
    fn placeholders_of_level_5_keep_their_bytes() {
        let level = Rejection::Level { old_nodes: vec!["host2".into()] };
        let samples: &[(Rejection, &[u8])] = &[
            (Rejection::OutcomeDropped, b"\x90\x90\x91\x81\xa3Get\x91\xa5retry"),
            (level, b"\x91\x92\xa5host2\xa6Absent\x90\x91\x81\xa3Get\x91\xa5level"),
            (Rejection::OutOfMemory, b"\x90\x90\x90"),
            (Rejection::OverQuota, b"\x90\x90\x91\x81\xa3Get\x91\xa5quota"),
            (Rejection::QueueFull, b"\x90\x90\x91\x81\xa3Get\x91\xa4line"),
            (Rejection::DiskFull, b"\x90\x90\xc0"),
        ];
        for (rejection, fields) in samples {
            let placeholder = rejection.clone().placeholder(REJECT_LEVEL - 1);
            assert_eq!(pack(&placeholder), [b"\x81\xabTransaction\x93", *fields].concat(), "{rejection:?}");
            assert_eq!(Rejection::from_placeholder(&placeholder).as_ref(), Some(rejection));
        }
    }

    #[test]
    fn placeholders_of_level_6_keep_their_bytes() {
        let samples: [(Rejection, &[u8]); 6] = [
            (Rejection::OutcomeDropped, b"\xaeOutcomeDropped"),
            (Rejection::Level { old_nodes: Vec::new() }, b"\x81\xa5Level\x91\x90"),
            (Rejection::OutOfMemory, b"\xabOutOfMemory"),
            (Rejection::OverQuota, b"\xa9OverQuota"),
            (Rejection::QueueFull, b"\xa9QueueFull"),
            (Rejection::DiskFull, b"\xa8DiskFull"),
        ];
        for (rejection, reason) in samples {
            let placeholder = rejection.clone().placeholder(REJECT_LEVEL);
            assert_eq!(pack(&placeholder), [b"\x81\xa6Reject", reason].concat(), "{rejection:?}");
            assert_eq!(Rejection::from_placeholder(&placeholder), Some(rejection));
        }
    }
}
