//! `keva access list NAME`: from which addresses a token was used.

use std::time::Duration;

use crate::common::token_usage::{TokenKind, UsageRow};
use crate::common::util::columns::aligned;
use crate::tools::duration::rough_text;
use crate::tools::terminal::table::quoted;

/// Formats one row for each address in these merged rows, the most recently used first.
pub(super) fn address_table(usage: &[UsageRow]) -> String {
    let ago = |seconds| format!("{} ago", rough_text(Duration::from_secs(seconds)));
    let mut rows =
        vec![["ADDRESS", "REQUESTS", "REFUSED", "FIRST USED", "LAST USED", "TOKEN"].map(String::from)];
    for UsageRow { kind, addresses, .. } in usage {
        let token = if *kind == TokenKind::Revoked { "revoked" } else { "valid" };
        for used in addresses {
            rows.push([
                quoted(&used.address),
                used.requests.to_string(),
                used.refusals.to_string(),
                ago(used.age_seconds),
                ago(used.idle_seconds),
                token.to_owned(),
            ]);
        }
    }
    if rows.len() == 1 {
        String::from("no node has recorded an address; nodes before 0.10.0 record none\n")
    } else {
        aligned(&rows)
    }
}
