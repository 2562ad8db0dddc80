//! Asks a node for its verdicts on the health of services.

use crate::client::call::Call;
use crate::client::error::{Error, ErrorKind};
use crate::client::transport::request::Request;
use crate::common::services::{Overview, Verdict};

impl Call<'_> {
    /// The verdict on one service. It has no hosts if the service has never reported.
    pub(crate) fn verdict(&mut self, name: &str) -> Result<Verdict, Error> {
        let (mut overview, _) = self.services(&[name.to_owned()])?;
        overview.services.pop().ok_or_else(|| Error::new(ErrorKind::BadReply, "the node has sent no verdict"))
    }

    /// Fetches the verdicts on the named services, or on all if `names` is empty, both parsed and as raw JSON.
    pub fn services(&mut self, names: &[String]) -> Result<(Overview, Vec<u8>), Error> {
        let mut request = Request::get("/v1/services").parameter("format", "json");
        if !names.is_empty() {
            request = request.parameter("name", names.join(","));
        }

        let reply = self.execute(request)?;
        Ok((reply.parse()?, reply.body))
    }
}
