//! The simulated hosts and their network, and the event loop that drives them.
//!
//! | files | what they do |
//! |---|---|
//! | `world`, `env`, `ending` | the event loop of one run, its event queue, and its end |
//! | `node`, `turn`, `hosts` | a host and its clocks; one turn of its process; starts, crashes and replaced disks |
//! | `network`, `sockets` | TCP connections, and the sockets that the nodes get |
//! | `logger` | counts what the nodes log |

pub(crate) mod ending;
pub(crate) mod env;
pub(crate) mod hosts;
pub(crate) mod logger;
pub(crate) mod network;
pub(crate) mod node;
pub(crate) mod sockets;
pub(crate) mod turn;
pub(crate) mod world;
