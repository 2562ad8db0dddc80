//! Listings with `folders`, `contains`, `has_ttl` or `preview`: their parameters, and their pages.

use std::io::Write as _;

use crate::common::util::time::LogicalTime;
use crate::node::api::auth::client_rights::ClientRights;
use crate::node::api::keys::listing_format::{json_page, text_page, write_key, write_key_with_preview};
use crate::node::api::request::query::Query;
use crate::node::http::json::{WRITE_TO_MEMORY, write_list, write_string};
use crate::node::http::problem::Problem;
use crate::node::http::response::Response;
use crate::node::raft::types::Index;
use crate::node::replica::io::{Filter, Folder, SelectedPage, Selection, Values};

/// The query parameters that are allowed only when one page of keys is listed.
pub(super) const SELECTING: &[&str] = &["contains", "folders", "has_ttl", "preview"];

/// What the query selects. `None`: a plain listing.
pub(super) fn parse(query: &Query<'_>, contains: Option<String>) -> Result<Option<Selection>, Problem> {
    if SELECTING.iter().all(|name| query.get(name).is_none()) {
        return Ok(None);
    }

    let values = if query.flag("preview")? {
        query.refuse_with("preview", &["values"])?;
        Values::Preview
    } else if query.flag("values")? {
        Values::Whole
    } else {
        Values::None
    };
    let filter = if query.flag("folders")? {
        query.refuse_with("folders", &["contains", "end", "has_ttl", "start"])?;
        Filter::Folders
    } else {
        Filter::Matching { contains: contains.unwrap_or_default(), needs_ttl: query.flag("has_ttl")? }
    };
    Ok(Some(Selection { limit: query.limit()?, filter, values }))
}

/// Builds a page of selected keys as text. Keys and folders are sorted together, so that consecutive pages form one
/// sorted list.
pub(super) fn text(page: &SelectedPage) -> Response {
    let mut names: Vec<&str> = page.keys.iter().map(|listed| listed.key).collect();
    names.extend(page.folders.iter().map(|folder| folder.name.as_str()));
    names.sort();
    text_page(names.into_iter(), page.next.as_deref())
}

/// Builds a page of selected keys as JSON. `time` is the logical time, from which the remaining TTLs are computed.
pub(super) fn json(
    page: &SelectedPage,
    selection: &Selection,
    revision: Index,
    time: LogicalTime,
    client_rights: &ClientRights,
) -> Response {
    let write = if selection.values == Values::Preview { write_key_with_preview } else { write_key };
    json_page(revision, page.next.as_deref(), |body| {
        write_list("keys", page.keys.iter(), body, |listed, body| write(&listed, time, client_rights, body));
        if selection.filter == Filter::Folders {
            write_list("folders", &page.folders, body, write_folder);
        }
    })
}

fn write_folder(folder: &Folder, out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"folder\":");
    write_string(&folder.name, out);
    write!(out, ",\"count\":{}}}", folder.count).expect(WRITE_TO_MEMORY);
}
