//! The real reason why a socket refuses an option.

use std::io;
use std::os::fd::AsFd;

use rustix::net::sockopt::socket_error;

/// The error that has ended the connection, or else `error`. On macOS, setting an option of a refused connection
/// fails with "Invalid argument".
pub(crate) fn connection_error_or(socket: impl AsFd, error: io::Error) -> io::Error {
    match socket_error(socket) {
        Ok(Err(cause)) => cause.into(),
        Ok(Ok(())) | Err(_) => error,
    }
}
