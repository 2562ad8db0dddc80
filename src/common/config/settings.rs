//! The optional settings of keva.toml, with their defaults.

use std::path::PathBuf;

use crate::common::limits::{
    CLIENT_CONNECTIONS_DEFAULT, HEAD_TIMEOUT_MS_DEFAULT, IDLE_TIMEOUT_MS_DEFAULT,
    LARGE_TRANSACTION_MEMORY_BYTES_MIN, RECENT_CHANGES_BYTES_DEFAULT, REQUEST_TIMEOUT_MS_DEFAULT,
    SEGMENT_BYTES, TRANSACTION_BODY_BYTES, TRANSACTION_BODY_BYTES_MIN, VALUE_BYTES_DEFAULT,
};

/// Default of `snapshot_log_size`: the fewest bytes of log after which a snapshot is taken. For more data,
/// see [`SNAPSHOT_DATA_BYTES_PER_LOG_BYTE`](crate::common::limits::SNAPSHOT_DATA_BYTES_PER_LOG_BYTE).
///
/// With the defaults, a working directory holds at most three times the data, plus 32 MiB, plus 64 MiB that
/// are used only while a disk in the cluster hangs. `keva help cluster` promises that sum.
pub(crate) const SNAPSHOT_LOG_BYTES_DEFAULT: u64 = 8 << 20;
/// Default of `stall_timeout`: the longest pause while a client sends a body or reads a response, in
/// milliseconds.
pub(crate) const STALL_TIMEOUT_MS_DEFAULT: u64 = 30_000;

/// A certificate for clients, as PEM.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CertificateFiles {
    /// The certificate, followed by its chain.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// The `[limits]` table: the resources that clients may use on this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LimitSettings {
    /// `max_value_size`: the longest value that this node accepts from a client, in bytes.
    pub value_bytes_max: usize,
    /// `client_connections`: clients connected at the same time.
    pub client_connections_max: usize,
    /// `request_timeout`: the default timeout of a request, in milliseconds.
    pub request_timeout_ms: u64,
    /// `idle_timeout`: an idle connection is closed after this many milliseconds.
    pub idle_timeout_ms: u64,
    /// `head_timeout`: the time allowed for sending a request head, in milliseconds.
    pub head_timeout_ms: u64,
    /// `stall_timeout`: the longest pause while a client sends a body or reads a response, in milliseconds.
    pub stall_timeout_ms: u64,
    /// `history_size`: bytes of past changes that are kept for watches.
    pub recent_changes_bytes: usize,
    /// `memory_max`: the memory that the process may use, in bytes. With `None`, the limit is the memory of the host or
    /// container, of which keys may use at most 90 %.
    pub memory_bytes_max: Option<u64>,
}

/// The `[storage]` table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StorageSettings {
    /// `segment_size`: the size of one file of the log, in bytes; a multiple of `SEGMENT_BYTES_UNIT`.
    pub segment_bytes: usize,
    /// `snapshot_log_size`: bytes of entries after the latest snapshot that trigger the next one.
    pub snapshot_log_bytes: u64,
}

impl LimitSettings {
    /// The maximum size of a transaction's JSON, in bytes.
    #[must_use]
    pub fn transaction_bytes_max(&self) -> usize {
        let is_small = self.memory_bytes_max.is_some_and(|bytes| bytes < LARGE_TRANSACTION_MEMORY_BYTES_MIN);
        self.value_bytes_max.max(if is_small { TRANSACTION_BODY_BYTES_MIN } else { TRANSACTION_BODY_BYTES })
    }
}

impl Default for LimitSettings {
    fn default() -> LimitSettings {
        LimitSettings {
            value_bytes_max: VALUE_BYTES_DEFAULT,
            client_connections_max: CLIENT_CONNECTIONS_DEFAULT,
            request_timeout_ms: REQUEST_TIMEOUT_MS_DEFAULT,
            idle_timeout_ms: IDLE_TIMEOUT_MS_DEFAULT,
            head_timeout_ms: HEAD_TIMEOUT_MS_DEFAULT,
            stall_timeout_ms: STALL_TIMEOUT_MS_DEFAULT,
            recent_changes_bytes: RECENT_CHANGES_BYTES_DEFAULT,
            memory_bytes_max: None,
        }
    }
}

impl Default for StorageSettings {
    fn default() -> StorageSettings {
        StorageSettings { segment_bytes: SEGMENT_BYTES, snapshot_log_bytes: SNAPSHOT_LOG_BYTES_DEFAULT }
    }
}
