//! Formats a message for the debug log, without clients' values.

use std::fmt::{self, Display};

use crate::node::raft::message::{Envelope, Message};

/// One line for an envelope. Forwarded payloads and snapshot chunks contain clients' data, so only their size
/// is shown.
pub(super) fn summary(envelope: &Envelope) -> impl Display {
    let Envelope { from, to, term, message } = envelope;
    let message = match message {
        Message::Forward { payloads } => {
            let bytes: usize = payloads.iter().map(Vec::len).sum();
            format!("Forward {{ {} payloads, {bytes} bytes }}", payloads.len())
        }
        Message::AppendAbridged { prev, last, commit_index, .. } => {
            format!("AppendAbridged {{ after {prev} up to {last}, commit index {commit_index} }}")
        }
        Message::InstallSnapshot { snapshot, offset, chunk } => {
            format!("InstallSnapshot {{ {} bytes from {offset} on, of {snapshot:?} }}", chunk.len())
        }
        other => format!("{other:?}"),
    };
    // The log formats the IDs, and writes names for them.
    fmt::from_fn(move |f| write!(f, "{from} to {to} in term {term}: {message}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::raft::types::{EntryId, NodeId, Term};
    use crate::node::replica::io::SnapshotMeta;

    #[test]
    fn payloads_are_not_shown() {
        let message = Message::Forward { payloads: vec![b"secret".to_vec(), b"more".to_vec()] };
        let envelope = Envelope { from: NodeId(1), to: NodeId(2), term: Term(3), message };
        assert_eq!(summary(&envelope).to_string(), "n1 to n2 in term 3: Forward { 2 payloads, 10 bytes }");

        let id = EntryId::default();
        let parts = vec![vec![123; 9]];
        let message = Message::AppendAbridged { prev: id, last: id, parts, commit_index: id.index };
        assert!(!summary(&Envelope { message, ..envelope }).to_string().contains("123"));

        let snapshot = SnapshotMeta::default();
        let message = Message::InstallSnapshot { snapshot, offset: 7, chunk: vec![123; 9] };
        let shown = summary(&Envelope { message, ..envelope }).to_string();
        assert!(shown.contains("9 bytes from 7 on") && !shown.contains("123"), "{shown}");
    }
}
