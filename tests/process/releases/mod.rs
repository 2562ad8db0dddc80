//! What earlier releases have stored, and the upgrade from the last one.

pub(crate) mod stored;
pub(crate) mod stored_clusters;
pub(crate) mod stored_services;
pub(crate) mod upgrade;
