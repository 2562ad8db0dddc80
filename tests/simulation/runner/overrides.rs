//! The options that replace what a seed decides, and how they are written on the command line.

use std::fmt;

use crate::runner::arguments::comma_list;
use crate::runner::classes::Class;

/// What the command line changes in a plan.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Overrides {
    /// Unless it is empty, it replaces the kinds that the seed draws.
    pub(crate) only: Vec<Class>,
    pub(crate) without: Vec<Class>,
    pub(crate) with: Vec<Class>,
    pub(crate) nodes: Option<usize>,
    pub(crate) users: Option<usize>,
    pub(crate) keys: Option<u32>,
    pub(crate) operations: Option<u32>,
    pub(crate) election_ms: Option<u64>,
}

impl fmt::Display for Overrides {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for class in &self.with {
            write!(f, " --with {class}")?;
        }
        for class in &self.without {
            write!(f, " --without {class}")?;
        }
        if let Some(nodes) = self.nodes {
            write!(f, " --nodes {nodes}")?;
        }
        if let Some(users) = self.users {
            write!(f, " --users {users}")?;
        }
        if let Some(keys) = self.keys {
            write!(f, " --keys {keys}")?;
        }
        if let Some(operations) = self.operations {
            write!(f, " --operations {operations}")?;
        }
        if let Some(election_ms) = self.election_ms {
            write!(f, " --election-ms {election_ms}")?;
        }
        if !self.only.is_empty() {
            write!(f, " --only {}", comma_list(&self.only))?;
        }
        Ok(())
    }
}
