//! Writes many keys with few requests, and tells the outcome for each key.
//!
//! A batch is one transaction. If a condition fails, the batch is halved and sent again until the key with that
//! condition is found. A value that is too large for a transaction is sent alone.

use std::iter::Sum;
use std::ops::Add;

use serde_json::Value;

use crate::client::call::Call;
use crate::client::error::{Error, ErrorKind, Refusal};
use crate::client::keys::{Put, Written};
use crate::client::transaction::{Condition, Operation, PutFields, transaction};
use crate::client::transport::request::Request;
use crate::common::limits::{KEY_BYTES_MAX, TRANSACTION_BODY_BYTES, TRANSACTION_OPERATIONS_MAX};
use crate::common::mark;

/// Size at which a batch is sent, in bytes. It is small so that other clients' writes are not delayed.
pub(crate) const BATCH_BYTES: usize = 256 << 10;
/// The maximum size of the operations and conditions of one transaction, in bytes. It leaves room for the frame, and for
/// a fence with a key of only control characters, each of which takes six bytes in JSON.
const CONTENT_BYTES_MAX: usize = TRANSACTION_BODY_BYTES - 6 * KEY_BYTES_MAX - 100;
/// The maximum number of operations in a batch, and also of their conditions. One condition is left for a fence.
const BATCH_ELEMENTS_MAX: usize = TRANSACTION_OPERATIONS_MAX - 1;

/// A key that must still have this revision for a batch to be applied.
#[derive(Clone, Debug)]
pub(crate) struct Fence {
    pub(crate) key: String,
    pub(crate) revision: u64,
}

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

impl Fence {
    pub(crate) fn to_json(&self) -> Value {
        Condition::Revision(self.revision).to_json(&self.key)
    }
}

impl Size {
    /// The size of an operation without conditions.
    pub(crate) fn of(operation: &Operation) -> Size {
        Size { bytes: operation.json().len() + ",".len(), elements: 1 }
    }

    pub(crate) fn bytes(self) -> usize {
        self.bytes
    }

    /// Whether writes of this size fit into one transaction. That can be larger than `BATCH_BYTES`, the usual size of a
    /// batch. A node with little memory or of 0.9.0 may still refuse it, and so may a proxy.
    pub(crate) fn fits_one_transaction(self) -> bool {
        self.bytes <= CONTENT_BYTES_MAX && self.elements <= TRANSACTION_OPERATIONS_MAX
    }

    /// Like [`Size::fits_one_transaction`], beside a fence.
    pub(crate) fn fits_one_batch(self) -> bool {
        self.fits_one_transaction() && self.elements <= BATCH_ELEMENTS_MAX
    }
}

impl Add for Size {
    type Output = Size;

    fn add(self, other: Size) -> Size {
        Size { bytes: self.bytes + other.bytes, elements: self.elements + other.elements }
    }
}

impl Sum for Size {
    fn sum<I: Iterator<Item = Size>>(sizes: I) -> Size {
        sizes.fold(Size::default(), Size::add)
    }
}

/// The conditions, if all fit into one transaction with these operations.
pub(crate) fn fit_one_transaction(
    conditions: impl Iterator<Item = Value>,
    operations: &[Operation],
) -> Option<Vec<Value>> {
    let conditions: Vec<Value> = conditions.take(TRANSACTION_OPERATIONS_MAX + 1).collect();
    let mut size: Size = operations.iter().map(Size::of).sum();
    size.bytes += conditions.iter().map(|condition| condition.to_string().len() + ",".len()).sum::<usize>();
    size.elements = size.elements.max(conditions.len());
    if size.fits_one_transaction() { Some(conditions) } else { None }
}

/// Groups writes into batches. A large value gets a batch of its own.
pub(crate) struct Batcher<T> {
    writes: Vec<T>,
    size: Size,
    bytes_max: usize,
}

impl<T> Batcher<T> {
    pub(crate) fn new() -> Batcher<T> {
        Batcher::within(BATCH_BYTES)
    }

    /// A batcher for a cluster that takes no transaction above this size.
    pub(crate) fn within(bytes_max: usize) -> Batcher<T> {
        Batcher { writes: Vec::new(), size: Size::default(), bytes_max: bytes_max.min(BATCH_BYTES) }
    }

    /// Adds a write. If it does not fit into the current batch, returns that batch and starts a new one.
    pub(crate) fn push(&mut self, write: T, size: Size) -> Option<Vec<T>> {
        let has_room = self.size.elements + size.elements <= BATCH_ELEMENTS_MAX
            && self.size.bytes + size.bytes <= self.bytes_max;
        let mut full = None;
        if !has_room && !self.writes.is_empty() {
            full = Some(std::mem::replace(self, Batcher::within(self.bytes_max)).writes);
        }

        self.writes.push(write);
        self.size = self.size + size;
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
    /// `ConditionFailed` if any condition is false, any lock is held, or the fence has changed.
    pub(crate) fn write_all_or_none(
        &mut self,
        batch: &[Write],
        fence: Option<&Fence>,
    ) -> Result<Option<u64>, Error> {
        if let [write] = batch
            && !write.size().fits_one_batch()
        {
            return self.put_alone(write, fence);
        }
        let conditions =
            fence.map(Fence::to_json).into_iter().chain(batch.iter().flat_map(Write::conditions));
        let operations: Vec<&Operation> = batch.iter().map(|write| &write.operation).collect();
        match (self.apply_for_revision(transaction(conditions.collect(), &operations)), batch) {
            (Err(error), [write]) if error.is_too_large() => self.put_alone(write, fence),
            (result, _) => result,
        }
    }

    /// Writes a value that is too large for a transaction. A PUT has no condition on another key, so the lock and the
    /// fence are read just before it.
    fn put_alone(&mut self, write: &Write, fence: Option<&Fence>) -> Result<Option<u64>, Error> {
        let request = write.to_put()?;
        if let Some(lock) = self.held_lock(write)? {
            return Err(Error::new(
                ErrorKind::Refused(Refusal::ConditionFailed),
                format!("the lock {lock:?} is held"),
            ));
        }
        self.check_fence(fence)?;
        self.apply_for_revision(request)
    }

    /// Fails with `ConditionFailed` if the key of a fence no longer has its revision.
    pub(crate) fn check_fence(&mut self, fence: Option<&Fence>) -> Result<(), Error> {
        let Some(Fence { key, revision }) = fence else { return Ok(()) };
        if self.get(key)?.is_some_and(|item| item.revision == *revision) {
            return Ok(());
        }
        Err(Error::new(ErrorKind::Refused(Refusal::ConditionFailed), mark::taken_over(key)))
    }

    pub(crate) fn apply_for_revision(&mut self, write: Request) -> Result<Option<u64>, Error> {
        Ok(self.apply(write)?.map(|reply| Written::of(reply).revision))
    }

    /// Writes a batch, and appends the outcome of each write to `outcomes`, in order. After an error, the remaining
    /// writes have no outcome. A batch without conditions is applied at a single revision.
    pub(crate) fn write_batch(
        &mut self,
        batch: &[Write],
        fence: Option<&Fence>,
        outcomes: &mut Vec<Outcome>,
    ) -> Result<(), Error> {
        if batch.is_empty() {
            return Ok(());
        }
        let is_conditional = fence.is_some() || batch.iter().any(Write::is_conditional);
        match self.write_all_or_none(batch, fence) {
            Ok(revision) => {
                outcomes.resize(outcomes.len() + batch.len(), Outcome::Written { revision });
                Ok(())
            }
            Err(error) if is_conditional && error.is_refused(Refusal::ConditionFailed) => {
                self.check_fence(fence)?;
                self.write_around_conflict(batch, fence, outcomes)
            }
            Err(error) => Err(error),
        }
    }

    fn write_around_conflict(
        &mut self,
        batch: &[Write],
        fence: Option<&Fence>,
        outcomes: &mut Vec<Outcome>,
    ) -> Result<(), Error> {
        if let [write] = batch {
            match self.held_lock(write)? {
                Some(lock) => outcomes.push(Outcome::Locked(lock)),
                None => outcomes.push(Outcome::ConditionFailed),
            }
            return Ok(());
        }

        let (front, back) = batch.split_at(batch.len() / 2);
        self.write_batch(front, fence, outcomes)?;
        self.write_batch(back, fence, outcomes)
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
            client_of(&[node.address().to_owned()], 60_000).call().write_batch(&batch, None, &mut outcomes);
        assert!(result.is_err_and(|error| error.is_refused(Refusal::Full)));
        let written = Outcome::Written { revision: Some(7) };
        assert_eq!(outcomes, [written, Outcome::ConditionFailed, Outcome::Locked("lock".into())]);
        // Without an idempotency key, a delayed duplicate would overwrite newer writes.
        assert!(node.requests()[0].contains("Idempotency-Key"));
    }

    #[test]
    fn conditions_must_fit_the_room_that_the_operations_leave() {
        let operations = [Operation::put("a", &vec![b'v'; CONTENT_BYTES_MAX - 200], None, None)];
        let fitting = |count| {
            fit_one_transaction(std::iter::repeat_n(Condition::Absent.to_json("key"), count), &operations)
        };
        assert_eq!(fitting(7), None);
        let conditions = fitting(6).expect("they fit");
        assert!(transaction(conditions, &[&operations[0]]).body.len() <= TRANSACTION_BODY_BYTES);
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
