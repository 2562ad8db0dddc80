//! Work on the directory of a node that is not running.

pub(crate) mod check;
pub(crate) mod salvage;
pub(crate) mod single_node;
