//! What commands do to the [`Store`](crate::node::kv::store::Store). Each begins in `execute`, and changes keys
//! through `key_changes`.

mod execute;
mod footprint;
mod item_builder;
mod key_changes;
mod stored_values;
pub(super) mod transaction;
mod waiting;
