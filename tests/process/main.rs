//! The program as users run it: real processes on this machine, with their sockets, files and signals.

#[cfg(feature = "tls")]
mod access;
#[cfg(feature = "tls")]
mod access_files;
#[cfg(feature = "tls")]
mod access_nodes;
mod addresses;
mod alerts;
mod api_status;
mod backup;
mod basic;
mod browser;
mod checkers;
mod cli;
#[cfg(feature = "tls")]
mod clients;
mod commands;
mod dangers;
mod deliver;
mod disks;
mod dropped_answers;
#[cfg(feature = "tls")]
mod exit_codes;
mod faults;
#[cfg(feature = "tls")]
mod file_systems;
mod folders;
#[cfg(feature = "tls")]
mod followed_links;
mod generated_pages;
#[cfg(not(posix_back_end))]
mod groups;
mod help;
mod hidden_credentials;
mod history;
mod import;
mod init;
#[cfg(feature = "tls")]
mod input;
#[cfg(all(feature = "tls", not(posix_back_end)))]
mod install;
mod isolation;
mod jobs;
mod lines;
mod listing;
mod lock;
mod long_commands;
mod lost_disks;
mod lost_tails;
mod members;
mod memory;
mod metrics;
#[cfg(feature = "tls")]
mod mistakes;
mod once;
#[cfg(feature = "tls")]
mod other_servers;
#[cfg(feature = "tls")]
mod own_certificate;
#[cfg(posix_back_end)]
mod posix;
mod previews;
mod program;
mod readme;
mod recipes;
mod renewals;
mod reporting;
mod reporting_times;
mod samples;
mod scripts;
mod secrets;
mod services;
mod settings;
mod signals;
mod slow_disks;
mod status_wait;
mod stop_command;
mod stored;
mod stored_clusters;
mod stored_services;
mod strangers;
#[cfg(target_os = "linux")]
mod system;
mod time_limits;
#[cfg(feature = "tls")]
mod tls;
mod upgrade;
mod used;
mod watch;
mod wire;
mod wrapper_events;
mod wrappers;
