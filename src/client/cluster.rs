//! The calls about the cluster as a whole: its state, its members, its format level and its snapshot.

use std::io::Read;
use std::time::Duration;

use serde::Deserialize;

use crate::client::call::Call;
use crate::client::error::Error;
use crate::client::transport::request::Request;

/// The read timeout for a snapshot download. A working node never pauses this long while it sends a snapshot.
const SNAPSHOT_SILENCE: Duration = Duration::from_secs(30);

/// The cluster as one node sees it.
#[derive(Deserialize, Debug)]
pub(crate) struct ClusterView {
    /// Whether the cluster works, and how many more failures it survives.
    pub(crate) summary: String,
    #[serde(default)]
    pub(crate) works: bool,
    /// Problems that need the operator's attention.
    #[serde(default)]
    pub(crate) problems: Vec<String>,
    /// The same problems with their codes.
    #[serde(default)]
    pub(crate) problem_details: Vec<Problem>,
    /// Information that needs no action.
    #[serde(default)]
    pub(crate) notes: Vec<String>,
    /// The node whose view this is.
    #[serde(default)]
    pub(crate) node: String,
    /// The cluster's ID. `None` while the node has no cluster.
    pub(crate) cluster: Option<String>,
    /// The name that the operator has given the cluster.
    pub(crate) cluster_name: Option<String>,
    /// The cluster's format level.
    #[serde(default)]
    pub(crate) level: u16,
    pub(crate) leader: Option<String>,
    #[serde(default)]
    pub(crate) term: u64,
    #[serde(default)]
    pub(crate) keys: u64,
    #[serde(default)]
    pub(crate) history: HistoryStatus,
    #[serde(default)]
    pub(crate) quorum: usize,
    #[serde(default)]
    pub(crate) failures_tolerated: usize,
    #[serde(default)]
    pub(crate) members: Vec<Member>,
    /// The whole status as raw JSON, as the node sent it.
    #[serde(skip)]
    pub(crate) json: Vec<u8>,
}

/// One member in the cluster's status. Unknown values are `None`.
#[derive(Deserialize, Debug, Default)]
#[serde(default)]
pub(crate) struct Member {
    pub(crate) identity: String,
    pub(crate) role: Option<String>,
    pub(crate) votes: bool,
    pub(crate) state: String,
    pub(crate) address: String,
    pub(crate) host_name: Option<String>,
    pub(crate) keva_port: u16,
    pub(crate) user_port: u16,
    pub(crate) connected: bool,
    pub(crate) lag: Option<u64>,
    pub(crate) last_contact_ms: Option<u64>,
    pub(crate) version: Option<String>,
}

/// A problem that the cluster's status reports. The code stays a string, because later versions add codes.
#[derive(Deserialize, Clone, Debug)]
pub(crate) struct Problem {
    pub(crate) code: String,
    pub(crate) node: Option<String>,
    pub(crate) text: String,
}

/// The size, limits and age of the cluster's history of changes.
#[derive(Deserialize, Debug, Default)]
pub(crate) struct HistoryStatus {
    pub(crate) versions: u64,
    pub(crate) bytes: u64,
    pub(crate) keep: u64,
    /// The bytes that the history may use now. Less than the configured `keep` while memory or disk space is short.
    pub(crate) budget: u64,
    pub(crate) oldest_revision: Option<u64>,
    pub(crate) oldest_written: Option<String>,
}

/// The reply to an upgrade: the cluster's format level after it.
#[derive(Deserialize)]
struct UpgradedJson {
    level: u16,
}

impl Call<'_> {
    /// The time since 1970 at the node that answers, in whole seconds.
    pub(crate) fn wall_clock(&mut self) -> Result<Duration, Error> {
        self.execute(Request::get("/livez"))?.date()
    }

    /// Fetches the cluster's status. Any node that runs can answer, even without a majority.
    pub(crate) fn cluster(&mut self) -> Result<ClusterView, Error> {
        let reply = self.execute(Request::get("/v1/cluster"))?;
        let view = reply.parse()?;
        Ok(ClusterView { json: reply.body, ..view })
    }

    /// Succeeds if a node confirms that reads and writes work.
    pub(crate) fn check_ready(&mut self) -> Result<(), Error> {
        self.execute(Request::get("/readyz").flag("verbose"))?;
        Ok(())
    }

    pub(crate) fn remove_member(&mut self, identity: &str) -> Result<(), Error> {
        self.execute(Request::delete(&format!("/v1/cluster/members/{identity}")))?;
        Ok(())
    }

    /// Raises the cluster's format level to the highest that all members support, and returns the new level.
    pub(crate) fn upgrade(&mut self) -> Result<u16, Error> {
        // The upgrade needs no idempotency key, because a repetition changes nothing.
        let request = Request::new("POST", "/v1/cluster/upgrade", Vec::new());
        let UpgradedJson { level } = self.execute_as_root(request, "the upgrade")?.parse()?;
        Ok(level)
    }

    /// Opens a stream of all keys in the backup format. The caller must verify that the stream is complete.
    pub(crate) fn snapshot(&mut self, is_stale: bool) -> Result<impl Read + use<>, Error> {
        let (_, body) = self.open(Request::get("/v1/snapshot").consistency(is_stale), SNAPSHOT_SILENCE)?;
        Ok(body)
    }
}
