//! Other programs that speak their own protocols. The rest of the node knows none of them.
//!
//! To add one, add its name to the last line of this file. Its file, `NAME.rs`, defines the three functions
//! of `Tool`. A route builds ordinary requests, so rights, tokens, timeouts and limits apply to it like to
//! any other. Its rows for the rights are `UNDESCRIBED` in `tests/http/rights.rs`. If it has locks without a
//! time to live, `common/live_keys.rs` protects them from a restore.
//!
//! `cargo fmt` does not find these files: run `rustfmt --edition 2024 src/node/api/integrations/*.rs`.

use crate::node::api::action::Routed;
use crate::node::api::request::HttpRequest;
use crate::node::api::request::target::Target;
use crate::node::api::responder::ErrorForm;
use crate::node::http::head::RequestHead;
use crate::node::http::problem::Problem;

/// Parses the head of a request. Path and query are still percent-encoded.
type Route = fn(&HttpRequest<'_>, Target<'_>) -> Result<Routed, Problem>;

/// The functions that implement one tool's protocol.
struct Tool {
    /// Whether the path is one of the tool's.
    serves: fn(&str) -> bool,
    route: Route,
    /// Chooses the error format for a request of this tool. Returns `None` for the default (problem details), and for a
    /// request that is not this tool's.
    error_form: fn(&RequestHead<'_, '_>) -> Option<ErrorForm>,
}

/// The route of the tool that serves this path.
pub(crate) fn route_for(path: &str) -> Option<Route> {
    TOOLS.iter().find(|tool| (tool.serves)(path)).map(|tool| tool.route)
}

/// The error format for this request, if it comes from a tool that needs its own.
pub(crate) fn error_form(head: &RequestHead<'_, '_>) -> Option<ErrorForm> {
    TOOLS.iter().find_map(|tool| (tool.error_form)(head))
}

macro_rules! tools {
    ($($name:ident),*) => {
        $(pub(crate) mod $name;)*

        const TOOLS: &[Tool] =
            &[$(Tool { serves: $name::serves, route: $name::route, error_form: $name::error_form }),*];
    };
}

tools!(patroni, terraform);
