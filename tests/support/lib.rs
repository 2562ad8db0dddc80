//! What several test programs share: clusters of real processes, simulated disks, clients and checkers.
#![allow(clippy::len_without_is_empty, clippy::new_without_default, reason = "only tests use this library")]

pub mod browser;
pub mod built;
pub mod caller;
pub mod cluster;
pub mod commands;
pub mod disks;
pub mod failover;
pub mod history;
pub mod history_client;
pub mod http;
pub mod http_client;
pub mod http_connection;
pub mod http_message;
pub mod launch;
pub mod linearizability;
pub mod lone_node;
pub mod loopback;
pub mod members;
pub mod memory_node;
pub mod memory_storage;
pub mod metrics;
pub mod network;
pub mod node_process;
pub mod parallel;
pub mod pipe;
pub mod preload;
pub mod raft_checks;
pub mod raft_cluster;
pub mod raft_story;
pub mod raft_text;
pub mod relay;
pub mod synced;

pub mod sim_disk;
pub mod sim_region;
pub mod states;
pub mod storage_driver;
pub mod storage_fixture;
pub mod watch_event;
pub mod witness;
pub mod workload;
