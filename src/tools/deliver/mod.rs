//! The commands that bring the keys of a prefix to programs: as variables, and as files.
//!
//! | file | what it holds |
//! |---|---|
//! | `pull`, `env` | the commands, and what each does to its `target`: files, or a program |
//! | `prefix`, `layers` | the folders that they read |
//! | `follow` | the loop in which both commands wait for changes |
//! | `delivery`, `trial_options` | the steps of one change: place, validate, activate, check, then keep or roll back |
//! | `periodic_check` | the check between changes, for `--service` |
//! | `rollout` | `keva rollout`, and the threads that connect a host to a rollout |
//! | `rules` | the decisions of a rollout: which host tries a change, and when it stops the others |
//! | `template` | one file from many keys |
//! | `fallback` | the first read, during an outage |
//! | `directory`, `file_reader`, `parallel` | the files below one directory, and their syncs |
//! | `push`, `push_files`, `push_link` | `keva push`, which writes files as keys |

mod delivery;
mod directory;
pub(super) mod env;
pub(super) mod exclude;
mod fallback;
pub(super) mod file_names;
mod file_reader;
mod follow;
mod layers;
mod parallel;
mod periodic_check;
pub(super) mod prefix;
pub(super) mod pull;
pub(super) mod push;
mod push_files;
mod push_link;
mod report;
pub(super) mod rollout;
pub mod rules;
mod target;
mod template;
mod trial_options;
