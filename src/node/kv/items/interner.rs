//! Gives small numbers to the texts that many keys have in common: writers and content types.

use std::collections::BTreeMap;

/// The texts that are in use, each stored once. The numbers differ between nodes, and never leave the memory.
#[derive(Clone, Debug)]
pub(super) struct Interner<T> {
    numbers: BTreeMap<T, usize>,
    /// Each text with the count of keys that use it, indexed by the text's number.
    texts: Vec<Option<(T, u64)>>,
    unused: Vec<usize>,
    /// The number that was acquired last, which is usually wanted again.
    latest: usize,
}

impl<T> Default for Interner<T> {
    fn default() -> Interner<T> {
        Interner { numbers: BTreeMap::new(), texts: Vec::new(), unused: Vec::new(), latest: 0 }
    }
}

impl<T: Ord + Clone> Interner<T> {
    /// Counts another use of the text, and returns its number.
    pub(super) fn acquire(&mut self, text: &T) -> usize {
        if let Some(number) = self.number_of(text) {
            self.latest = number;
            *self.uses_mut(number) += 1;
            return number;
        }

        let number = self.unused.pop().unwrap_or(self.texts.len());
        if number == self.texts.len() {
            self.texts.push(None);
        }
        self.texts[number] = Some((text.clone(), 1));
        self.numbers.insert(text.clone(), number);
        number
    }

    /// Ends one use of the text.
    pub(super) fn release(&mut self, text: &T) {
        let number = self.number_of(text).expect("the text is in use");
        let uses = self.uses_mut(number);
        *uses -= 1;
        if *uses > 0 {
            return;
        }

        self.numbers.remove(text);
        self.texts[number] = None;
        self.unused.push(number);
    }

    pub(super) fn get(&self, number: usize) -> &T {
        let (text, _) = self.texts[number].as_ref().expect("the number is in use");
        text
    }

    #[inline(always)]
    fn number_of(&self, text: &T) -> Option<usize> {
        if let Some(Some((latest, _))) = self.texts.get(self.latest)
            && latest == text
        {
            return Some(self.latest);
        }
        self.numbers.get(text).copied()
    }

    fn uses_mut(&mut self, number: usize) -> &mut u64 {
        let (_, uses) = self.texts[number].as_mut().expect("the number is in use");
        uses
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_keeps_its_number_until_its_last_use_ends() {
        let mut interner = Interner::default();
        assert_eq!(["a", "b", "a"].map(|text| interner.acquire(&text)), [0, 1, 0]);

        interner.release(&"a");
        assert_eq!((interner.acquire(&"c"), interner.get(0)), (2, &"a"));

        interner.release(&"a");
        assert_eq!(interner.acquire(&"d"), 0);
        assert_eq!(interner.numbers.len(), 3);
    }
}
