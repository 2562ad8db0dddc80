//! The program as users run it: real processes on this machine, with their sockets, files and signals.

mod admin;
mod backup;
mod basic;
mod bulk;
mod checkers;
mod command_line;
mod deliver;
mod failover;
mod folders;
mod history;
mod import;
mod isolation;
mod keys;
mod manual;
mod node;
mod program;
mod releases;
mod reporting;
mod used;
mod wrappers;
