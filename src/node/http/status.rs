//! The status codes that Keva sends.

/// A status code (RFC 9110, section 15; 431 is RFC 6585, 423 and 507 are RFC 4918).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Status {
    /// The three digits.
    pub code: u16,
    /// The reason phrase.
    pub reason: &'static str,
}

impl Status {
    pub const OK: Status = Status::new(200, "OK");
    pub const NO_CONTENT: Status = Status::new(204, "No Content");
    pub(crate) const NOT_MODIFIED: Status = Status::new(304, "Not Modified");
    pub(crate) const TEMPORARY_REDIRECT: Status = Status::new(307, "Temporary Redirect");
    pub const BAD_REQUEST: Status = Status::new(400, "Bad Request");
    pub(crate) const UNAUTHORIZED: Status = Status::new(401, "Unauthorized");
    pub(crate) const FORBIDDEN: Status = Status::new(403, "Forbidden");
    pub(crate) const NOT_FOUND: Status = Status::new(404, "Not Found");
    pub(crate) const METHOD_NOT_ALLOWED: Status = Status::new(405, "Method Not Allowed");
    pub(crate) const REQUEST_TIMEOUT: Status = Status::new(408, "Request Timeout");
    pub(crate) const CONFLICT: Status = Status::new(409, "Conflict");
    pub(crate) const GONE: Status = Status::new(410, "Gone");
    pub(crate) const LENGTH_REQUIRED: Status = Status::new(411, "Length Required");
    pub(crate) const PRECONDITION_FAILED: Status = Status::new(412, "Precondition Failed");
    pub(crate) const CONTENT_TOO_LARGE: Status = Status::new(413, "Content Too Large");
    pub(crate) const URI_TOO_LONG: Status = Status::new(414, "URI Too Long");
    pub(crate) const UNSUPPORTED_MEDIA_TYPE: Status = Status::new(415, "Unsupported Media Type");
    pub(crate) const EXPECTATION_FAILED: Status = Status::new(417, "Expectation Failed");
    pub(crate) const MISDIRECTED_REQUEST: Status = Status::new(421, "Misdirected Request");
    pub(crate) const UNPROCESSABLE_CONTENT: Status = Status::new(422, "Unprocessable Content");
    pub(crate) const LOCKED: Status = Status::new(423, "Locked");
    pub(crate) const REQUEST_HEADER_FIELDS_TOO_LARGE: Status =
        Status::new(431, "Request Header Fields Too Large");
    pub(crate) const NOT_IMPLEMENTED: Status = Status::new(501, "Not Implemented");
    pub const SERVICE_UNAVAILABLE: Status = Status::new(503, "Service Unavailable");
    pub(crate) const GATEWAY_TIMEOUT: Status = Status::new(504, "Gateway Timeout");
    pub(crate) const HTTP_VERSION_NOT_SUPPORTED: Status = Status::new(505, "HTTP Version Not Supported");
    pub(crate) const INSUFFICIENT_STORAGE: Status = Status::new(507, "Insufficient Storage");

    const fn new(code: u16, reason: &'static str) -> Status {
        Status { code, reason }
    }

    /// Whether a response with this code never has a body (RFC 9110, section 6.4.1).
    #[must_use]
    pub(crate) fn is_bodiless(self) -> bool {
        matches!(self, Status::NO_CONTENT | Status::NOT_MODIFIED)
    }
}
