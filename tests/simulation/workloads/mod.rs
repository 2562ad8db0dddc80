//! The clients that send requests while faults happen, and the checks of their responses.
//!
//! | files | what they do |
//! |---|---|
//! | `users`, `requests`, `retries`, `listings` | read and write keys |
//! | `watchers`, `operators` | watches and long polls; backups, leadership transfers and removals |
//! | `holders`, `holder_requests` | renew keys, and wait for locks |
//! | `auditors`, `auditor_requests` | read the history, and forget values |
//! | `script` | tries the nodes in turn, with changing tokens |
//! | `real_clients` | `keva::client` with its writes, locks and watches; all other clients share no code with it |
//! | `alarm`, `call`, `response` | shared parts: when a client acts next, one HTTP request, and its response |

pub(crate) mod alarm;
pub(crate) mod auditor_requests;
pub(crate) mod auditors;
pub(crate) mod call;
pub(crate) mod holder_requests;
pub(crate) mod holders;
pub(crate) mod listings;
pub(crate) mod operators;
pub(crate) mod real_clients;
pub(crate) mod requests;
pub(crate) mod response;
pub(crate) mod retries;
pub(crate) mod script;
mod transaction_json;
pub(crate) mod users;
pub(crate) mod watchers;
