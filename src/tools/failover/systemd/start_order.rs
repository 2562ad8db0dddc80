//! The order in which systemd starts units. At a shutdown, it stops them in the reverse order.

use std::collections::{BTreeMap, BTreeSet};

use crate::tools::failover::systemd::systemctl::Systemctl;
use crate::tools::failover::systemd::unit::Unit;
use crate::tools::failure::Failure;

/// The `After=` of some units, and of all units that start before them.
#[derive(Default, Debug)]
pub(in crate::tools) struct StartOrder {
    after: BTreeMap<String, Vec<String>>,
}

impl StartOrder {
    /// Reads the order up to these units. Their names must be full names, and no aliases.
    pub(in crate::tools) fn read(units: &[String], systemctl: Systemctl<'_>) -> Result<StartOrder, Failure> {
        let mut order = StartOrder::default();
        let mut known = BTreeSet::from_iter(units.iter().cloned());
        let mut unread = units.to_vec();
        while !unread.is_empty() {
            let mut arguments = vec!["show", "--property=Id,ActiveState,After", "--"];
            arguments.extend(unread.iter().map(String::as_str));
            let output = systemctl.run(&arguments)?;

            unread.clear();
            for unit in output.split("\n\n").filter_map(Unit::parse) {
                let earlier = unit.list("After");
                unread.extend(earlier.iter().filter(|name| known.insert(name.to_string())).cloned());
                order.after.insert(unit.name().to_owned(), earlier);
            }
        }
        Ok(order)
    }

    /// Whether `unit` starts after `earlier`, directly or through other units.
    pub(in crate::tools) fn is_after(&self, unit: &str, earlier: &str) -> bool {
        self.predecessors(unit, |_| true).contains(earlier)
    }

    /// The units after which `unit` starts, directly or through units that `may_pass` accepts.
    pub(in crate::tools) fn predecessors(&self, unit: &str, may_pass: fn(&str) -> bool) -> BTreeSet<&str> {
        let mut found = BTreeSet::new();
        let mut unvisited = vec![unit];
        while let Some(later) = unvisited.pop() {
            for earlier in self.after.get(later).into_iter().flatten() {
                if found.insert(earlier.as_str()) && may_pass(earlier) {
                    unvisited.push(earlier);
                }
            }
        }
        found
    }
}
