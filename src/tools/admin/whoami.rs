//! `keva whoami`.

use clap::Args;

use crate::client::Client;
use crate::client::access::Caller;
use crate::common::util::columns::aligned;
use crate::tools::admin::access_limits::{describe_end, describe_quota};
use crate::tools::admin::access_rights::prefixes;
use crate::tools::failure::Failure;
use crate::tools::terminal::output::{print, print_json};
use crate::tools::terminal::table::quoted;

/// The arguments of `keva whoami`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
Every token may run it. The quota counts the memory of all keys that the token may write, whoever wrote them.

Example:
  keva whoami --access-file web.access

More help: keva help teams")]
pub struct Whoami {
    /// Print the JSON from GET /v1/whoami
    #[arg(long)]
    json: bool,
}

impl Whoami {
    /// Prints the client's token, rights, limits and cluster.
    pub(crate) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let caller = client.call().caller()?;
        if self.json {
            return print_json(&caller.json);
        }

        let view = client.call().cluster()?;
        let id = quoted(view.cluster.as_deref().unwrap_or("none"));
        let cluster = view.cluster_name.map_or(id.clone(), |name| format!("{} ({id})", quoted(&name)));
        let rows = [
            ("token:", describe_token(&caller)),
            ("read:", prefixes(&caller.read)),
            ("write:", prefixes(&caller.write)),
            ("quota:", describe_quota(&caller.limits).unwrap_or_else(|| String::from("none"))),
            ("expires:", describe_end(&caller.limits).unwrap_or_else(|| String::from("never"))),
            ("cluster:", cluster),
        ];
        print(aligned(&rows.map(|(label, text)| [label.to_owned(), text])).as_bytes())
    }
}

fn describe_token(caller: &Caller) -> String {
    match &caller.name {
        Some(name) => quoted(name),
        None if caller.checks_tokens => String::from("(no token)"),
        None => String::from("(the node checks no tokens)"),
    }
}
