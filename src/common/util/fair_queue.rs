//! A queue that serves its clients round robin.

use std::collections::{BTreeMap, VecDeque};

use crate::common::util::hash::fnv1a_64;

/// The most elements for which an emptied queue keeps its memory.
const SPARE_CAPACITY_MAX: usize = 256;

/// Stands for a client: all requests with one token, or those without a token from one address. The default is
/// the node itself, or a client that is not known.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct ClientId(u64);

impl ClientId {
    /// The ID of a client. `writer` is the name of its token, or else its address.
    pub(crate) fn of(writer: &str) -> ClientId {
        ClientId(fnv1a_64(writer.as_bytes()))
    }
}

/// A queue that serves clients round robin, and the elements of each client in order. The caller must limit its size.
#[derive(Debug)]
pub(crate) struct FairQueue<T> {
    /// The elements of each client. No queue is empty.
    queues: BTreeMap<ClientId, VecDeque<T>>,
    /// The clients of `queues`, the next one first.
    order: VecDeque<ClientId>,
    /// An emptied queue, whose memory the next client gets.
    spare: VecDeque<T>,
}

impl<T> Default for FairQueue<T> {
    fn default() -> FairQueue<T> {
        FairQueue { queues: BTreeMap::new(), order: VecDeque::new(), spare: VecDeque::new() }
    }
}

impl<T> FairQueue<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    pub(crate) fn push(&mut self, client: ClientId, element: T) {
        if let Some(queue) = self.queues.get_mut(&client) {
            return queue.push_back(element);
        }
        let mut queue = std::mem::take(&mut self.spare);
        queue.push_back(element);
        self.queues.insert(client, queue);
        self.order.push_back(client);
    }

    /// The element that [`FairQueue::pop`] returns next.
    pub(crate) fn front(&self) -> Option<&T> {
        self.queues[self.order.front()?].front()
    }

    #[inline]
    pub(crate) fn pop(&mut self) -> Option<T> {
        let client = self.order.pop_front()?;
        let queue = self.queues.get_mut(&client).expect("a client in the order has a queue");
        let element = queue.pop_front();
        if !queue.is_empty() {
            self.order.push_back(client);
        } else if let Some(emptied) = self.queues.remove(&client)
            && emptied.capacity() <= SPARE_CAPACITY_MAX
        {
            self.spare = emptied;
        }
        element
    }

    /// Removes an element, if it is there. That is quick for a client's oldest ones.
    pub(crate) fn remove(&mut self, client: ClientId, element: &T)
    where
        T: PartialEq,
    {
        let Some(queue) = self.queues.get_mut(&client) else { return };
        let Some(position) = queue.iter().position(|other| other == element) else { return };
        queue.remove(position);
        if queue.is_empty() {
            self.queues.remove(&client);
            self.order.retain(|other| *other != client);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_take_turns() {
        let mut queue = FairQueue::default();
        for element in ["a1", "a2", "a3", "a4", "b1", "c1", "b2"] {
            queue.push(ClientId::of(&element[..1]), element);
        }
        queue.remove(ClientId::of("a"), &"a2");
        queue.remove(ClientId::of("c"), &"c1");
        assert_eq!(queue.front(), Some(&"a1"));
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| queue.pop())), ["a1", "b1", "a3", "b2", "a4"]);
        assert!(queue.is_empty());
    }
}
