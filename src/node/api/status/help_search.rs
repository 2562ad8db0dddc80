//! `GET /help?search=WORDS`: the search of `keva help`, as a list of links.

use crate::common::help;
use crate::common::help::lookup::look_up;
use crate::common::help::section::Section;
use crate::node::api::request::query::Query;
use crate::node::api::request::target::Target;
use crate::node::api::status::page::{escaped, manual, text};
use crate::node::http::head::RequestHead;
use crate::node::http::problem::Problem;
use crate::node::http::response::Response;
use crate::node::http::status::Status;
use crate::node::metrics::Responses;

/// The parameters of `/help`.
pub(super) const PARAMETERS: [&str; 2] = ["search", "timeout"];

/// The maximum number of searches of the help per second, for all clients together. The limit is needed because a
/// search requires no token, and blocks the poll loop while it reads the whole manual.
const SEARCHES_PER_SECOND_MAX: u32 = 8;
const RESULTS_MAX: usize = 20;
const EXCERPT_WORDS_MAX: usize = 30;
const NOTHING_FOUND: &str = "The manual has nothing about that. Try other words.";

/// Refuses a search if this node has had too many in this second. Other requests pass.
pub(crate) fn limit_searches(head: &RequestHead<'_, '_>, responses: &Responses) -> Result<(), Problem> {
    if is_search(head) && responses.count_help_search() > SEARCHES_PER_SECOND_MAX {
        let detail = "this node gets too many searches of the help; try again in a second, or use keva help";
        return Err(Problem::new(Status::SERVICE_UNAVAILABLE, "too-many-searches", detail));
    }
    Ok(())
}

fn is_search(head: &RequestHead<'_, '_>) -> bool {
    // Reads and writes must not pay for a second parse.
    if head.target.starts_with("/v1/") {
        return false;
    }
    let Ok(Target { path: "/help", query }) = Target::parse(head.target) else { return false };
    Query::parse(query, &PARAMETERS).is_ok_and(|query| query.get("search").is_some())
}

/// The results, as a page for a browser or as text.
pub(super) fn results(query: &str, is_html: bool) -> Response {
    if !is_html {
        return text(&as_text(query));
    }
    manual(&format!("help {query}"), query, &as_html(query))
}

/// The sections of the help that match the query, best first. A query that is the name of a page finds the beginning of
/// that page.
fn find(query: &str) -> Vec<Section> {
    let mut sections = look_up(query).all();
    if let Some(page) = help::find(&query.to_lowercase()) {
        let beginning = Section::first_of(page);
        sections.retain(|section| section.markdown != beginning.markdown);
        sections.insert(0, beginning);
    }
    sections.truncate(RESULTS_MAX);
    sections
}

fn link(section: &Section) -> String {
    format!("/help/{}#{}", section.page.name, section.anchor())
}

/// One line for each section: its link and its title.
fn as_text(query: &str) -> String {
    let sections = find(query);
    if sections.is_empty() {
        return format!("{NOTHING_FOUND}\n");
    }
    sections.iter().map(|section| format!("{}  {}\n", link(section), section.title())).collect()
}

/// The results as an HTML `article`.
fn as_html(query: &str) -> String {
    let mut items = String::new();
    for section in find(query) {
        items += &format!(
            "<li><a href=\"{}\">{}</a> <span class=\"quiet\">{}</span><p>{}</p></li>\n",
            link(&section),
            escaped(&section.title()),
            section.page.name,
            escaped(&section.excerpt(EXCERPT_WORDS_MAX))
        );
    }

    let results = if items.is_empty() {
        format!("<p>{NOTHING_FOUND}</p>")
    } else {
        format!("<ol class=\"results\">\n{items}</ol>")
    };
    format!("<article id=\"help\">\n<h1 id=\"search\">Search: {}</h1>\n{results}\n</article>", escaped(query))
}
