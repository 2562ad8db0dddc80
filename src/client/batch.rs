//! Writes many keys with few requests, and tells the outcome for each key.
//!
//! A batch is one transaction. If a condition fails, the batch is halved and sent again until the key with that
//! condition is found. A value that is too large for a transaction is sent alone.

use serde_json::Value;

use crate::client::call::Call;
use crate::client::error::{Error, ErrorKind, Refusal};
use crate::client::keys::{Put, Written};
use crate::client::transaction::{Condition, Operation, PutFields, transaction};
use crate::client::transport::request::Request;
use crate::common::limits::{KEY_BYTES_MAX, TRANSACTION_BODY_BYTES_MIN, TRANSACTION_OPERATIONS_MAX};

/// Size at which a batch is sent, in bytes. It is small so that other clients' writes are not delayed.
pub(crate) const BATCH_BYTES: usize = 256 << 10;
/// The size of the largest write that is sent as a transaction, in bytes. A larger one is sent as a plain `PUT`. The
/// limit leaves room for a key of only control characters, each of which takes six bytes in JSON.
const WRITE_BYTES_MAX: usize = TRANSACTION_BODY_BYTES_MIN - 6 * KEY_BYTES_MAX - 100;

/// The write of one key.
#[derive(Debug)]
pub(crate) struct Write {
    pub(crate) operation: Operation,
    pub(crate) condition: Option<Condition>,
    /// The key of a lock that must be free (absent) for this write to be applied.
    pub(crate) lock: Option<String>,
}

/// What became of a [`Write`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Outcome {
    Written {
        /// The revision of the write. `None` if the reply was lost and the cluster no longer stores the outcome.
        revision: Option<u64>,
    },
    ConditionFailed,
    /// The write was not applied, because the lock with this key is held.
    Locked(String),
}

/// How much one or more writes count towards the size limits of a transaction.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Size {
    bytes: usize,
    /// The number of conditions or the number of operations, whichever is larger.
    elements: usize,
}

impl Size {
    /// The size of an operation without conditions.
    pub(crate) fn of(operation: &Operation) -> Size {
        Size { bytes: operation.json().len(), elements: 1 }
    }
}

/// Whether writes of these sizes fit into one transaction that every node accepts. Such a transaction can be larger
/// than `BATCH_BYTES`, the usual size of a batch.
pub(crate) fn fit_one_transaction(sizes: impl Iterator<Item = Size>) -> bool {
    let mut bytes = transaction(Vec::new(), &[]).body.len();
    for (position, size) in sizes.enumerate() {
        bytes += size.bytes + ",".len();
        if position >= TRANSACTION_OPERATIONS_MAX || bytes > TRANSACTION_BODY_BYTES_MIN {
            return false;
        }
    }
    true
}

/// The first of `conditions` that fit into one transaction with these operations, and whether those are all.
pub(crate) fn fitting_conditions(
    operations: &[Operation],
    conditions: impl Iterator<Item = Value>,
) -> (Vec<Value>, bool) {
    let mut bytes = transaction(Vec::new(), &[]).body.len();
    for operation in operations {
        bytes += operation.json().len() + ",".len();
    }

    let mut fitting = Vec::new();
    for condition in conditions {
        bytes += condition.to_string().len() + ",".len();
        if fitting.len() == TRANSACTION_OPERATIONS_MAX || bytes > TRANSACTION_BODY_BYTES_MIN {
            return (fitting, false);
        }
        fitting.push(condition);
    }
    (fitting, true)
}

/// Groups writes into batches. A large value gets a batch of its own.
pub(crate) struct Batcher<T> {
    writes: Vec<T>,
    size: Size,
}

impl<T> Batcher<T> {
    pub(crate) fn new() -> Batcher<T> {
        Batcher { writes: Vec::new(), size: Size::default() }
    }

    /// Adds a write. If it does not fit into the current batch, returns that batch and starts a new one.
    pub(crate) fn push(&mut self, write: T, size: Size) -> Option<Vec<T>> {
        let has_room = self.size.elements + size.elements <= TRANSACTION_OPERATIONS_MAX
            && self.size.bytes + size.bytes <= BATCH_BYTES;
        let mut full = None;
        if !has_room && !self.writes.is_empty() {
            full = Some(std::mem::replace(self, Batcher::new()).writes);
        }

        self.writes.push(write);
        self.size.bytes += size.bytes;
        self.size.elements += size.elements;
        full
    }

    /// Returns the remaining writes as the last batch.
    pub(crate) fn finish(self) -> Vec<T> {
        self.writes
    }
}

impl Write {
    pub(crate) fn size(&self) -> Size {
        let mut size = Size::of(&self.operation);
        let conditions = self.conditions();
        if !conditions.is_empty() {
            size.elements = conditions.len();
            size.bytes += Value::Array(conditions).to_string().len();
        }
        size
    }

    fn is_conditional(&self) -> bool {
        self.condition.is_some() || self.lock.is_some()
    }

    fn conditions(&self) -> Vec<Value> {
        let mut conditions = Vec::new();
        if let Some(condition) = self.condition {
            conditions.push(condition.to_json(&self.operation.key));
        }
        if let Some(lock) = &self.lock {
            conditions.push(Condition::Absent.to_json(lock));
        }
        conditions
    }

    /// Builds a plain `PUT` for a value that is too large for a transaction. Raw bytes are much shorter than JSON.
    fn to_put(&self) -> Result<Request, Error> {
        let PutFields { value, content_type, ttl } = self.operation.decode_put().map_err(Error::invalid)?;
        let mut put = Put::new(&self.operation.key, value);
        // Older releases stored `multipart/form-data` bodies unparsed. Without the content type, the node does not
        // parse such a value, so its bytes stay unchanged.
        if let Some(content_type) = &content_type
            && !content_type.to_ascii_lowercase().starts_with("multipart/form-data")
        {
            put.content_type = Some(content_type);
        }
        match self.condition {
            Some(Condition::Absent) => put.if_absent = true,
            Some(Condition::Revision(revision)) => put.if_revision = Some(revision),
            None => {}
        }
        Ok(put.into_request().maybe_parameter("ttl", ttl))
    }
}

impl Call<'_> {
    /// Runs one transaction. Returns its revision, or `None` if the reply was lost and the cluster no longer stores the
    /// outcome.
    pub(crate) fn write_transaction(
        &mut self,
        conditions: Vec<Value>,
        operations: &[Operation],
    ) -> Result<Option<u64>, Error> {
        let operations: Vec<&Operation> = operations.iter().collect();
        self.apply_for_revision(transaction(conditions, &operations))
    }

    /// Writes a batch at a single revision, and returns that like [`Call::write_transaction`]. Fails with
    /// `ConditionFailed` if any condition is false, or any lock is held.
    pub(crate) fn write_all_or_none(&mut self, batch: &[Write]) -> Result<Option<u64>, Error> {
        if let [write] = batch
            && write.size().bytes > WRITE_BYTES_MAX
        {
            let request = write.to_put()?;
            // A PUT has no condition on another key, so the lock is read just before it.
            if let Some(lock) = self.held_lock(write)? {
                let kind = ErrorKind::Refused(Refusal::ConditionFailed);
                return Err(Error::new(kind, format!("the lock {lock:?} is held")));
            }
            return self.apply_for_revision(request);
        }
        let operations: Vec<&Operation> = batch.iter().map(|write| &write.operation).collect();
        self.apply_for_revision(transaction(batch.iter().flat_map(Write::conditions).collect(), &operations))
    }

    fn apply_for_revision(&mut self, write: Request) -> Result<Option<u64>, Error> {
        Ok(self.apply(write)?.map(|reply| Written::of(reply).revision))
    }

    /// Writes a batch, and appends the outcome of each write to `outcomes`, in order. After an error, the remaining
    /// writes have no outcome. A batch without conditions is applied at a single revision.
    pub(crate) fn write_batch(&mut self, batch: &[Write], outcomes: &mut Vec<Outcome>) -> Result<(), Error> {
        if batch.is_empty() {
            return Ok(());
        }
        let is_conditional = batch.iter().any(Write::is_conditional);
        match self.write_all_or_none(batch) {
            Ok(revision) => {
                outcomes.resize(outcomes.len() + batch.len(), Outcome::Written { revision });
                Ok(())
            }
            Err(error) if is_conditional && error.is_refused(Refusal::ConditionFailed) => {
                self.write_around_conflict(batch, outcomes)
            }
            Err(error) => Err(error),
        }
    }

    fn write_around_conflict(&mut self, batch: &[Write], outcomes: &mut Vec<Outcome>) -> Result<(), Error> {
        if let [write] = batch {
            match self.held_lock(write)? {
                Some(lock) => outcomes.push(Outcome::Locked(lock)),
                None => outcomes.push(Outcome::ConditionFailed),
            }
            return Ok(());
        }

        let (front, back) = batch.split_at(batch.len() / 2);
        self.write_batch(front, outcomes)?;
        self.write_batch(back, outcomes)
    }

    /// Reads the lock that must be free for this write, and returns its key if the lock is held.
    fn held_lock(&mut self, write: &Write) -> Result<Option<String>, Error> {
        if let Some(lock) = &write.lock
            && self.get(lock)?.is_some()
        {
            return Ok(Some(lock.clone()));
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;
    use crate::client::transport::fake_node::{FakeNode, client_of};

    fn creation(key: &str, value_bytes: usize) -> Write {
        let operation =
            Operation::put(key, &vec![b'v'; value_bytes], Some("a/b"), Some(Duration::from_secs(2)));
        Write { operation, condition: Some(Condition::Absent), lock: None }
    }

    #[test]
    fn each_key_before_an_error_has_its_outcome() {
        let mut batch = ["a", "b", "c", "d"].map(|key| creation(key, 1));
        batch[2].lock = Some("lock".into());
        // The replies for abcd, ab, a, b, cd, c, the lock, and d.
        let replies = [412, 412, 200, 412, 412, 412, 200, 507].map(|status| {
            format!(
                "HTTP/1.1 {status} x\r\nKeva-Revision: 7\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
            )
        });
        let node = FakeNode::start(&replies.each_ref().map(String::as_str));

        let mut outcomes = Vec::new();
        let result =
            client_of(&[node.address().to_owned()], 60_000).call().write_batch(&batch, &mut outcomes);
        assert!(result.is_err_and(|error| error.is_refused(Refusal::Full)));
        let written = Outcome::Written { revision: Some(7) };
        assert_eq!(outcomes, [written, Outcome::ConditionFailed, Outcome::Locked("lock".into())]);
        // Without an idempotency key, a delayed duplicate would overwrite newer writes.
        assert!(node.requests()[0].contains("Idempotency-Key"));
    }

    #[test]
    fn conditions_fill_only_the_room_that_the_operations_leave() {
        let operations = [Operation::put("a", &vec![b'v'; TRANSACTION_BODY_BYTES_MIN - 200], None, None)];
        let conditions = std::iter::repeat_n(Condition::Absent.to_json("key"), 20);
        let (fitting, is_complete) = fitting_conditions(&operations, conditions);
        assert_eq!((fitting.len(), is_complete), (5, false));
        assert!(transaction(fitting, &[&operations[0]]).body.len() <= TRANSACTION_BODY_BYTES_MIN);
    }

    #[test]
    fn a_write_has_its_condition_in_a_transaction_and_alone() {
        for (condition, in_transaction, parameter) in [
            (None, json!([]), ""),
            (Some(Condition::Absent), json!([{"key": "a", "absent": true}]), "if_absent&"),
            (Some(Condition::Revision(7)), json!([{"key": "a", "rev": 7}]), "if_rev=7&"),
        ] {
            let write = Write { condition, ..creation("a", 2) };
            assert_eq!(json!(write.conditions()), in_transaction);

            let put = write.to_put().expect("it has a value");
            assert_eq!(
                put.target(Duration::ZERO),
                format!("/v1/storage/key/a?{parameter}ttl=2000ms&timeout=0ms")
            );
            assert_eq!(put.headers, [("Content-Type", String::from("a/b"))]);
            assert_eq!(put.body, b"vv");
        }
    }
}
