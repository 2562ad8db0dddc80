//! Watches and waiting requests without sockets: the hub against a model, and what is on the wire.

mod cases;
mod connection;
mod model;
mod reader;
mod waits;
mod world;
