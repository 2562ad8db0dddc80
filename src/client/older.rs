//! Recognizes a cluster that is too old for a request.
//!
//! History, renewals and lock queues need format level 3. A node of this release refuses them with `upgrade-needed`
//! below that level. A node of an older release does not know the request at all. Callers see
//! [`ErrorKind::NeedsUpgrade`] in both cases.

use crate::client::call::Call;
use crate::client::error::{Error, ErrorKind};
use crate::client::transport::reply::Reply;
use crate::client::transport::request::Request;

const OLDER_RELEASE: &str = "a node runs an older release of Keva: update all nodes, then run keva upgrade";

pub(super) fn older_release() -> Error {
    Error::new(ErrorKind::NeedsUpgrade, OLDER_RELEASE)
}

pub(super) fn without_writers() -> Error {
    Error::new(
        ErrorKind::NeedsUpgrade,
        "this cluster still uses the format of an older Keva, which records no writers; when all nodes run \
         this version, run keva upgrade",
    )
}

/// Whether a streamed listing may have been refused because the node is too old to know `limit=all`.
pub(super) fn may_lack_streams(reply: &Reply) -> bool {
    reply.head.status == 400
}

/// Derives a problem's code from its text, for older releases that send no codes. For a node that is down, also returns
/// its name. Matching on the text is safe, because those releases no longer change.
pub(super) fn recognize_problem(text: &str) -> (&'static str, Option<&str>) {
    const PHRASES: [(&str, &str); 4] = [
        (" vote yet", "no-vote-yet"),
        (" hangs, ", "disk-hangs"),
        (" catch up on ", "node-behind"),
        (" the leader for ", "node-silent"),
    ];
    for (phrase, code) in PHRASES {
        if text.contains(phrase) {
            return (code, None);
        }
    }
    match text.split_once(" is down, or cut off") {
        Some((node, _)) => ("node-down", Some(node)),
        None => ("", None),
    }
}

/// Like [`Reply::success`], for a request that needs format level 3.
pub(super) fn success_at_level_3(reply: Reply) -> Result<Reply, Error> {
    if reply.is_success() {
        Ok(reply)
    } else if reply.is_unknown_request() {
        Err(older_release())
    } else if reply.has_code("upgrade-needed") {
        Err(Error::new(ErrorKind::NeedsUpgrade, reply.reason()))
    } else {
        Err(reply.into_error())
    }
}

impl Call<'_> {
    /// Like [`Call::execute`], for a request that needs format level 3.
    pub(super) fn execute_at_level_3(&mut self, request: Request) -> Result<Reply, Error> {
        success_at_level_3(self.fetch(request)?)
    }

    /// Like [`Call::apply`], for a write that needs format level 3.
    pub(super) fn apply_at_level_3(&mut self, write: Request) -> Result<Option<Reply>, Error> {
        self.fetch_unless_gone(write)?.map(success_at_level_3).transpose()
    }
}
