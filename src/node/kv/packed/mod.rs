//! A compact sorted map, for the items and for indexes. `map` describes it.

mod hints;
pub(super) mod map;
pub(super) mod page;
