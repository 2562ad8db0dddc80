//! A table of connections with generational keys.
//!
//! A slot is reused after its value is removed, but with a new generation. A stale key (in an event of the
//! same poll, a timer or a pending request) then finds nothing instead of another connection.

/// Bits in a [`Key`], the same on every architecture. The other two bits of a 32-bit poll token give the kind
/// of key.
pub(crate) const KEY_BITS: u32 = 30;
/// The low bits of a key, which hold the generation.
const GENERATION_BITS: u32 = 12;
const GENERATION_MASK: u32 = (1 << GENERATION_BITS) - 1;
/// The capacity of a [`Slab`].
pub(crate) const SLAB_VALUES_MAX: usize = 1 << (KEY_BITS - GENERATION_BITS);

/// The index of a slot in a [`Slab`], followed by the generation of its value.
///
/// Generations repeat after 4096 removals from one slot. That is safe because only the events of one poll
/// keep a key longer than its value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub struct Key(pub u32);

impl Key {
    fn slot(self) -> usize {
        (self.0 >> GENERATION_BITS) as usize
    }

    /// The key of the next value in the same slot.
    fn next(self) -> Key {
        let slot_bits = self.0 & !GENERATION_MASK;
        let generation = (self.0 + 1) & GENERATION_MASK;
        Key(slot_bits | generation)
    }
}

/// A table that assigns a key to each inserted value.
#[derive(Debug)]
pub(crate) struct Slab<T> {
    slots: Vec<Slot<T>>,
    /// The keys of the empty slots.
    free: Vec<Key>,
}

#[derive(Debug)]
struct Slot<T> {
    /// The key of the value or, if the slot is empty, of its next value.
    key: Key,
    value: Option<T>,
}

impl<T> Default for Slab<T> {
    fn default() -> Slab<T> {
        Slab { slots: Vec::new(), free: Vec::new() }
    }
}

impl<T> Slab<T> {
    /// The number of values.
    #[must_use]
    pub(crate) fn count(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Adds a value.
    ///
    /// # Panics
    /// If the table already has [`SLAB_VALUES_MAX`] values. Callers limit connections to far fewer.
    pub(crate) fn insert(&mut self, value: T) -> Key {
        if let Some(key) = self.free.pop() {
            self.slots[key.slot()].value = Some(value);
            return key;
        }

        assert!(self.slots.len() < SLAB_VALUES_MAX, "more than {SLAB_VALUES_MAX} values in one table");
        let key = Key((self.slots.len() as u32) << GENERATION_BITS);
        self.slots.push(Slot { key, value: Some(value) });
        key
    }

    /// The value under `key`, unless it was removed.
    #[must_use]
    pub(crate) fn get(&self, key: Key) -> Option<&T> {
        let slot = self.slots.get(key.slot())?;
        if slot.key == key { slot.value.as_ref() } else { None }
    }

    /// Like [`Slab::get`], but mutable.
    pub(crate) fn get_mut(&mut self, key: Key) -> Option<&mut T> {
        let slot = self.slots.get_mut(key.slot())?;
        if slot.key == key { slot.value.as_mut() } else { None }
    }

    /// Removes the value and invalidates its key.
    pub(crate) fn remove(&mut self, key: Key) -> Option<T> {
        let slot = self.slots.get_mut(key.slot())?;
        if slot.key != key {
            return None;
        }

        let value = slot.value.take()?;
        slot.key = key.next();
        self.free.push(slot.key);
        Some(value)
    }

    /// All values with their keys, in slot order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Key, &T)> {
        self.slots.iter().filter_map(|slot| Some((slot.key, slot.value.as_ref()?)))
    }

    /// The keys of all values, in slot order.
    #[must_use]
    pub(crate) fn keys(&self) -> Vec<Key> {
        self.iter().map(|(key, _)| key).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_key_does_not_find_the_next_value_in_its_slot() {
        let mut slab = Slab::default();
        let first = slab.insert("first");
        assert_eq!(slab.remove(first), Some("first"));
        assert_eq!(slab.remove(first), None, "removed twice");

        let second = slab.insert("second");
        assert_eq!(first.slot(), second.slot(), "slots are reused");
        assert_eq!(slab.get(first), None);
        assert_eq!(slab.get(second), Some(&"second"));
        assert_eq!(slab.get_mut(first), None);
        assert_eq!(slab.remove(first), None);
        assert_eq!(slab.count(), 1);
    }

    #[test]
    fn generations_wrap_inside_their_bits() {
        let mut slab = Slab::default();
        let first = slab.insert(0);
        let mut key = first;
        for value in 1..=GENERATION_MASK {
            slab.remove(key).expect("just inserted");
            key = slab.insert(value);
            assert_ne!(key, first, "generation {value}");
            assert_eq!(key.slot(), first.slot());
        }
        slab.remove(key).expect("just inserted");
        assert_eq!(slab.insert(0), first, "every generation is used before one repeats");
    }

    #[test]
    fn removed_values_are_not_listed() {
        let mut slab = Slab::default();
        let keys: Vec<Key> = (0..4).map(|value| slab.insert(value)).collect();
        slab.remove(keys[1]);
        assert_eq!(slab.iter().map(|(_, value)| *value).collect::<Vec<_>>(), [0, 2, 3]);
        assert_eq!(slab.keys(), [keys[0], keys[2], keys[3]]);
        assert_eq!(slab.count(), 3);
    }
}
