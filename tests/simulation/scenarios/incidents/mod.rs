//! Incidents: short stories that each get a new, quiet cluster with the default timeouts.
//!
//! They break what the usual checks assume, such as one process for each node, or they bound a time, which other
//! faults would spoil. The seed chooses the size, the victims and the timing.

mod clones;
mod commits;
mod empty_majority;
mod long_log;
mod lost_pages;
mod pauses;
mod shortage;
mod site;
mod unlink;

pub(crate) use self::clones::a_clone_of_a_restarted_node_stops;
use crate::cluster::world::World;
use crate::runner::marks::Mark;
use crate::runner::plan::Class;
use crate::scenarios::incidents::site::Site;

/// It returns what has happened.
type Incident = fn(&mut Site) -> Mark;

const INCIDENTS: [(Class, Incident); 10] = [
    (Class::Clones, clones::run),
    (Class::Conflict, commits::conflict),
    (Class::Blackout, commits::blackout),
    (Class::Unlink, unlink::run),
    (Class::Succession, pauses::succession),
    (Class::SlowVotes, pauses::slow_votes),
    (Class::Shortage, shortage::run),
    (Class::LostPages, lost_pages::run),
    (Class::EmptyMajority, empty_majority::run),
    (Class::LongLog, long_log::run),
];

impl World {
    pub(crate) fn run_incidents(&mut self) {
        for (class, incident) in INCIDENTS {
            if self.env.plan.classes.has(class) {
                self.env.trace(|| format!("incident: {class}"));
                let mut site = Site::new(self.env.plan.seed, class, self.env.is_tracing);
                self.env.mark(incident(&mut site));
                self.env.note(site.world.env.trace_hash());
            }
        }
    }
}
