//! Recognizes a cluster that is too old for a request.
//!
//! History, renewals and lines need format level 3. A node of this release says so. A node of an older release
//! does not know the request at all. Callers see [`ErrorKind::NeedsUpgrade`] in both cases.

use crate::client::call::Call;
use crate::client::error::{Error, ErrorKind};
use crate::client::transport::reply::Reply;
use crate::client::transport::request::Request;

const OLDER_RELEASE: &str = "a node runs an older release of Keva: update all nodes, then run keva upgrade";

/// Like [`Reply::success`], for a request that needs format level 3.
pub(super) fn success_at_level_3(reply: Reply) -> Result<Reply, Error> {
    if reply.is_success() {
        Ok(reply)
    } else if reply.is_unknown_request() {
        Err(Error::new(ErrorKind::NeedsUpgrade, OLDER_RELEASE))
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
}
