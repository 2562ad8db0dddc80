//! Re-exports released limits that have moved beside their only user, so that their public paths stay. A new limit
//! needs no line here.

pub use crate::api::auth::tokens::TOKEN_BODY_BYTES_MAX;
pub use crate::api::keys::content_type::CONTENT_SNIFF_BYTES_MAX;
pub use crate::api::status::routes::READY_TIMEOUT_MS_DEFAULT;
pub use crate::api::tools::terraform::{TERRAFORM_LOCK_BYTES_MAX, TERRAFORM_NAME_BYTES_MAX};
pub use crate::cli::duration::LOCK_TTL_MS_MIN;
pub use crate::config::address::{HOST_LABEL_BYTES_MAX, HOST_NAME_BYTES_MAX};
pub use crate::config::check::{
    CLUSTER_NAME_BYTES_MAX, HISTORY_BYTES_MAX, MEMORY_BYTES_MAX, MEMORY_BYTES_MIN, SNAPSHOT_LOG_BYTES_MAX,
};
pub use crate::config::settings::{SNAPSHOT_LOG_BYTES_DEFAULT, STALL_TIMEOUT_MS_DEFAULT};
pub use crate::http::body::{CHUNK_EXTENSION_BYTES_MAX, CHUNK_LINE_BYTES_MAX, TRAILER_BYTES_MAX};
pub use crate::http::head::REQUEST_BLANK_LINES_MAX;
pub use crate::kv::page::LISTED_OVERHEAD_BYTES;
pub use crate::kv::store::PAGE_BYTES_MAX;
pub use crate::kv::views::BACKUP_ASIDE_BYTES_MAX;
pub use crate::logging::{FINAL_MESSAGE_MS_MAX, LOG_LINE_BYTES_MAX, LOG_LINES_PER_MINUTE_MAX};
pub use crate::net::listener::ACCEPT_PAUSE_MS;
pub use crate::net::resolver::{RESOLVE_PAUSE_MS_MAX, RESOLVE_PAUSE_MS_MIN};
pub use crate::net::throttle::{REPEATED_WARNING_PAUSE_MS_MAX, REPEATED_WARNING_PAUSE_MS_MIN};
#[cfg(feature = "tls")]
pub use crate::net::tls_socket::{
    TLS_HANDSHAKE_BYTES_MAX, TLS_HANDSHAKES_PER_TURN_MAX, TLS_OVERHEAD_BYTES_MAX, TLS_WRITE_BYTES_MAX,
};
pub use crate::peer::addresses::CALLER_TIMEOUT_MS;
pub use crate::peer::discovery::{BRIEF_LINKS_BEFORE_WARNING, PEER_OUTAGE_GRACE_MS, RESOLVE_LOOK_MS};
pub use crate::peer::link::{CONNECT_TIMEOUT_MS, PEER_IDLE_MS_MAX};
pub use crate::peer::peer::PEER_SILENCES_APART_MS_MAX;
pub use crate::peer::peers::{PEER_GREETINGS_MAX, PEER_READ_BYTES_PER_TURN_MAX, PEER_SILENCE_MS_MIN};
pub use crate::peer::related_clusters::RELATIVES_TIMEOUT_MS;
pub use crate::peer::seal::SEALED_MESSAGES_PER_KEY;
pub use crate::raft::append::MESSAGES_AT_ONCE_MAX;
pub use crate::raft::backoff::{REFUSAL_PAUSE_MS_MAX, REFUSED_BYTES_PAUSE_MS_MAX, REFUSED_BYTES_PER_SECOND};
pub use crate::raft::election_timer::LEARNER_ELECTION_TIMEOUT_FACTOR;
pub use crate::raft::members::HEARTBEAT_INTERVAL_MS_MAX;
pub use crate::raft::progress::IN_FLIGHT_MESSAGES_MAX;
pub use crate::raft::snapshot_sender::SNAPSHOT_IN_FLIGHT_BYTES_MAX;
pub use crate::replica::applying::APPLY_BYTES_PER_ENTRY_MIN;
pub use crate::replica::cluster::bootstrap::JOIN_ERRORS_BEFORE_WARNING;
pub use crate::replica::leader::appending::UNCOMMITTED_BYTES_MAX;
pub use crate::replica::leader::expiry::{EXPIRIES_IN_FLIGHT_MAX, TIME_CHECKPOINT_MS};
pub use crate::replica::leader::own_entries::UPKEEP_PAUSE_MS;
pub use crate::replica::read_replies::READ_BYTES_PER_TURN_MAX;
pub use crate::replica::reads::READS_IN_FLIGHT_MAX;
pub use crate::replica::replica::WRITE_SEQ_START_BITS;
pub use crate::replica::restore::{RESTORE_BYTES_PER_TURN, RESTORE_REPORT_BYTES_MIN};
pub use crate::replica::snapshots::SNAPSHOT_RETRY_LOG_BYTES;
pub use crate::secrets::keyring::SECRETS_MAX;
pub use crate::server::client::clients::{
    CLIENT_IDLE_MS_MIN, CLIENT_READ_BYTES_PER_TURN_MAX, CLIENTS_MEMORY_BYTES_MAX,
};
pub use crate::server::client::connection::LINGER_MS_MAX;
pub use crate::server::client::inbox::DRAIN_BYTES_MAX;
pub use crate::server::client::outbox::UNSENT_BYTES_MAX;
pub use crate::server::client::pace::CLIENT_BYTES_PER_SECOND_MIN;
pub use crate::server::node::{BUSY_REQUESTS_MIN, WATCH_READ_BARRIER_ELECTIONS};
pub use crate::server::revocation::TOKENS_RENEWAL_MS;
pub use crate::server::setup::{
    COMMIT_NEWS_PAUSE_MS, DESCRIPTORS_RESERVED, KEYS_PER_TURN_MAX, LIST_PAUSE_TIMEOUTS, LONE_PAUSE_MS,
};
pub use crate::server::status_tracker::RECOVERY_PROGRESS_MS;
pub use crate::server::system::clock::STANDSTILL_ECHO_MS;
pub use crate::server::system::memory::{
    MEMORY_TRIM_PAUSE_FACTOR, MEMORY_TRIM_STEP_BYTES, MEMORY_TRIM_STEP_PAUSE_FACTOR,
};
#[cfg(feature = "tls")]
pub use crate::server::system::tls_acceptor::{CERTIFICATE_NAMES_MAX, CERTIFICATE_PAUSE_MS};
pub use crate::server::{ACCEPTS_PER_TURN_MAX, POLL_EVENTS_MAX};
pub use crate::storage::disk::write_behind::DISK_QUEUE_BYTES_MAX;
pub use crate::storage::log::spare::{RESERVE_TRIES_APART, REUSED_FOR_VERSIONS_MAX, REUSED_SEGMENTS_MIN};
pub use crate::storage::scrub::SCRUB_PAUSE_CALLS;
pub use crate::storage::snapshot::snapshots::SNAPSHOT_SLACK_BYTES;
pub use crate::watch::event::WATCH_SHARED_BYTES_MAX;
pub use crate::watch::serving::WATCH_WAKE_BYTES;
