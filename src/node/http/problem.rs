//! Errors as clients see them: problem details (RFC 9457).

use std::borrow::Cow;

use crate::node::http::response::Response;
use crate::node::http::status::Status;
use crate::node::raft::types::Index;

/// The media type of problem details.
pub(crate) const PROBLEM_JSON: &str = "application/problem+json";

/// An error response. The request had no effect, except with [`Status::GATEWAY_TIMEOUT`]: then it may have
/// taken effect, or may still do so.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Problem {
    /// The status code.
    pub status: Status,
    /// A short, stable identifier of the error, for programs.
    pub code: &'static str,
    /// What is wrong and what to do about it, for people.
    pub detail: Cow<'static, str>,
    /// `Allow`, with 405.
    pub allow: Option<&'static str>,
    /// `Keva-Revision`, if the error is a fact about the keys at that revision.
    pub revision: Option<Index>,
    /// `ETag`, with the 412 of a write: the key's revision.
    pub etag: Option<Index>,
}

impl Problem {
    /// A problem without an `Allow`.
    pub fn new(status: Status, code: &'static str, detail: impl Into<Cow<'static, str>>) -> Problem {
        Problem { status, code, detail: detail.into(), allow: None, revision: None, etag: None }
    }

    /// A 400.
    pub(crate) fn bad_request(code: &'static str, detail: impl Into<Cow<'static, str>>) -> Problem {
        Problem::new(Status::BAD_REQUEST, code, detail)
    }

    /// Adds the revision of the state that the error comes from.
    #[must_use]
    pub fn at(self, revision: Index) -> Problem {
        Problem { revision: Some(revision), ..self }
    }

    /// The problem as a response. The field `error` repeats `detail`, because scripts read that name.
    #[must_use]
    pub(crate) fn to_response(&self) -> Response {
        let detail = serde_json::to_string(&self.detail).expect("a string is JSON");
        let applied = if self.status == Status::GATEWAY_TIMEOUT { "unknown" } else { "no" };
        let Status { code: status, reason: title } = self.status;
        let code = self.code;

        let body = format!(
            "{{\"type\":\"about:blank\",\"title\":\"{title}\",\"status\":{status},\"detail\":{detail},\
             \"code\":\"{code}\",\"applied\":\"{applied}\",\"error\":{detail}}}"
        );
        Response {
            allow: self.allow,
            revision: self.revision,
            etag: self.etag,
            ..Response::new(self.status, PROBLEM_JSON, body)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn has_the_documented_shape() {
        let detail = "key \"app/x\" is at revision 8425, not 8421";
        let problem = Problem::new(Status::PRECONDITION_FAILED, "precondition-failed", detail);
        let body = problem.to_response().body;
        let expected = concat!(
            r#"{"type":"about:blank","title":"Precondition Failed","status":412,"#,
            r#""detail":"key \"app/x\" is at revision 8425, not 8421","code":"precondition-failed","#,
            r#""applied":"no","error":"key \"app/x\" is at revision 8425, not 8421"}"#
        );
        assert_eq!(std::str::from_utf8(body.as_slice()).unwrap(), expected);
    }
}
