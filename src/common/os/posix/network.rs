//! Floating addresses are refused. They are safe only if the kernel removes them when their holder hangs or dies.

use std::io;
use std::net::IpAddr;

use crate::common::os::interfaces::{Interface, Network};

const REFUSAL: &str = "--address works only on Linux; run this command on a Linux host";

pub(crate) fn open_network() -> io::Result<Box<dyn Network + Send>> {
    Err(io::Error::other(REFUSAL))
}

pub(crate) fn probe_address(_interface: &Interface, _address: IpAddr) -> io::Result<Option<[u8; 6]>> {
    Err(io::Error::other(REFUSAL))
}
