//! `keva access`: adds, lists and removes the tokens that the cluster stores.

use std::env;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde::Deserialize;
use serde_json::json;

use crate::cli::admin::founding::fetch_after_founding;
use crate::cli::admin::pending_file::PendingFile;
use crate::cli::admin::token::{ClusterFiles, RightsOptions, is_derived_root, pins, warn_of_readers};
use crate::cli::client::endpoint::Endpoint;
use crate::cli::client::request::Request;
use crate::cli::client::{Client, ClientOptions};
use crate::cli::failure::Failure;
use crate::cli::process::output::{print, print_json, print_line, warn};
use crate::config::{ROOT, check_identity};
use crate::secrets::{AccessFile, Keyring, Pin, Token};

const ACCESS_PATH: &str = "/v1/access";
/// The status for a missing or unknown token.
const UNAUTHORIZED: u16 = 401;

const EXAMPLES: &str = "\
These commands need the secret (--secret-file or --config-file), or root's access file.

Examples:
  Create a token and its access file, web.access:
    keva access add web --read app/ --write app/visits/ --secret-file keva.secret

  Replace a token that was lost or stolen:
    keva access add web --replace --access-file root.access

More help: keva help security";

/// The arguments of `keva access`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = EXAMPLES, arg_required_else_help = false, mut_args = |option| option.global(true))]
#[command(mut_group("ClusterFiles", |group| group.required(false)))]
pub struct Access {
    #[command(subcommand)]
    command: AccessCommand,
    #[command(flatten)]
    cluster: ClusterFiles,
    #[command(flatten)]
    options: ClientOptions,
}

#[derive(Subcommand, Clone, PartialEq, Eq, Debug)]
enum AccessCommand {
    /// Create a token and its access file; if the file has the token already, update the file and the rights
    Add(Add),
    /// List the tokens and their rights
    #[command(visible_alias = "ls")]
    List {
        /// Print JSON, for programs
        #[arg(long)]
        json: bool,
    },
    /// Revoke a token, and end its open watches
    #[command(visible_alias = "rm")]
    Remove {
        /// The token's name
        name: String,
    },
}

#[derive(Args, Clone, PartialEq, Eq, Debug)]
struct Add {
    /// The token's name; root is the administrator's token
    name: String,

    /// The access file to write, for curl -K and KEVA_ACCESS_FILE [default: NAME.access]
    file: Option<PathBuf>,

    #[command(flatten)]
    rights: RightsOptions,

    /// Create a new token even if the name or the file has one; the name's old token stops working
    #[arg(long)]
    replace: bool,
}

#[derive(Deserialize)]
struct ListJson {
    tokens: Vec<TokenJson>,
}

#[derive(Deserialize)]
struct TokenJson {
    name: String,
    read: Vec<String>,
    write: Vec<String>,
    sha256: String,
    source: String,
}

impl TokenJson {
    fn is(&self, token: &Token) -> bool {
        self.sha256 == token.hash().to_string()
    }

    /// Names the rights of this token that the given prefixes do not cover. The right to write includes reading.
    fn rights_beyond(&self, read: &[String], write: &[String]) -> Option<String> {
        let beyond = |verb: &str, old: &[String], new: &[String]| {
            let lost = old.iter().filter(|old| !new.iter().any(|new| old.starts_with(new)));
            let lost: Vec<String> = lost.cloned().collect();
            (!lost.is_empty()).then(|| format!("{verb} {}", prefixes(&lost)))
        };
        let lost = [beyond("read", &self.read, &[read, write].concat()), beyond("write", &self.write, write)];
        lost.into_iter().flatten().reduce(|read, write| format!("{read} and {write}"))
    }
}

/// What identifies the administrator to the nodes, and the nodes to the administrator.
#[derive(Default)]
struct Credentials {
    /// The tokens to try, in this order.
    tokens: Vec<Token>,
    /// New access files get these pins, too.
    pins: Vec<Pin>,
    secrets: Keyring,
}

impl Access {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let (credentials, options) = (self.credentials()?, &self.options);
        match &self.command {
            AccessCommand::Add(add) => add.run(credentials, options),
            AccessCommand::List { json } => {
                let (_, tokens, body) = credentials.log_in(options)?;
                if *json { print_json(&body) } else { print(table(&tokens).as_bytes()) }
            }
            AccessCommand::Remove { name } => {
                let request = Request::delete(&token_path(name)?);
                credentials.log_in(options)?.0.execute(&request)?;
                print_line(format!("removed {name}"))
            }
        }
    }

    /// Prefers the secret to an access file, but an option to a variable, which may be set for other commands.
    fn credentials(&self) -> Result<Credentials, Failure> {
        let is_option = |path: &Option<PathBuf>, variable| {
            path.as_ref().is_some_and(|path| env::var_os(variable).is_none_or(|it| it != path.as_os_str()))
        };
        let prefers_file = is_option(&self.options.access_file, "KEVA_ACCESS_FILE")
            && !is_option(&self.cluster.secret_file, "KEVA_SECRET_FILE")
            && !is_option(&self.cluster.config_file, "KEVA_CONFIG_FILE");
        let config = if prefers_file { None } else { Some(self.cluster.read()?) };
        if let Some(config) = config.filter(|config| !config.secrets.is_empty()) {
            // Unlike other tokens, that of the secret cannot be replaced after it was read on the network.
            let is_exposed = |text: &&String| Endpoint::parse(text, None).is_ok_and(|it| it.is_exposed());
            if let Some(endpoint) = self.options.endpoint.iter().find(is_exposed) {
                return Err(Failure::usage(format!(
                    "{endpoint} would get the secret's token unencrypted; omit http://, or use --access-file root.access"
                )));
            }
            // During a rotation, the nodes may know only one of the secrets. Older nodes know only the root token, and
            // tell that they are older only to a client that has it.
            let secrets = || config.secrets.iter();
            let tokens = secrets().map(Token::of_secret).chain(secrets().map(Token::root)).collect();
            return Ok(Credentials { tokens, pins: pins(&config), secrets: config.secrets });
        }
        Ok(self.options.read_access_file()?.map_or_else(
            Credentials::default,
            |AccessFile { token, pins }| Credentials { tokens: vec![token], pins, ..Credentials::default() },
        ))
    }
}

impl Credentials {
    /// Finds a token that the nodes accept. Returns a client that sends it, and the cluster's tokens, parsed and as JSON.
    fn log_in(&self, options: &ClientOptions) -> Result<(Client, Vec<TokenJson>, Vec<u8>), Failure> {
        let mut files =
            self.tokens.iter().map(|it| AccessFile { token: it.clone(), pins: self.pins.clone() });
        loop {
            let mut client = Client::with_access(options, files.next().as_ref())?;
            let reply = fetch_after_founding(&mut client, &Request::get(ACCESS_PATH))?;
            match reply.head.status {
                200 => return Ok((client, reply.parse::<ListJson>()?.tokens, reply.body)),
                UNAUTHORIZED if files.len() > 0 => {}
                UNAUTHORIZED | 403 if self.tokens.is_empty() => {
                    let advice = "add --secret-file keva.secret, or --access-file root.access";
                    return Err(Failure::failed(format!(
                        "only an administrator may manage tokens; {advice}"
                    )));
                }
                _ => return Err(reply.into_failure()),
            }
        }
    }
}

impl Add {
    fn run(&self, mut credentials: Credentials, options: &ClientOptions) -> Result<(), Failure> {
        let (name, request_path, path) = (&self.name, token_path(&self.name)?, self.path()?);
        self.rights.refuse_for_root(name)?;
        self.rights.warn_of_patterns();
        let mut pending = PendingFile::open(&path)?;
        let old = pending.old.clone();
        // An interrupted run may have replaced the token that this run was given.
        credentials.tokens.extend(pending.token.clone().filter(|_| name == ROOT));
        let (mut client, tokens, _) = credentials.log_in(options)?;
        let known = tokens.iter().find(|it| it.name == *name);
        let is_resumed = known.zip(pending.token.as_ref()).is_some_and(|(known, token)| known.is(token));
        self.refuse_other_token(&path, old.as_ref(), &tokens)?;
        let kept = if self.replace || is_resumed {
            None
        } else {
            self.token_to_keep(&path, old.as_ref(), known, &credentials.secrets)?
        };
        let (read, write) = match known {
            Some(known) if self.rights.is_empty() && name != ROOT => (&known.read, &known.write),
            _ => (&self.rights.read, &self.rights.write),
        };
        let request = |token: &Token| {
            let body = json!({"sha256": token.hash().to_string(), "read": read, "write": write});
            Request::write("PUT", &request_path, body.to_string().into_bytes())
        };
        let pins = credentials.pins;
        let verb = if let Some(token) = kept {
            if name != ROOT && known.is_some_and(|it| (&it.read, &it.write) != (read, write)) {
                client.execute(&request(&token))?;
            }
            if credentials.secrets.is_empty() && !pins.is_empty() && self.rights.is_empty() {
                warn_of_copied_pins(&path);
            }
            AccessFile { token, pins }.write(&path, old.is_some()).map_err(Failure::failed)?;
            "kept"
        } else {
            let token = pending.prepare(pins)?;
            let replaces = self.replace || name == ROOT;
            if let Err(failure) = client.execute(&request(&token).flag_if("replace", replaces)) {
                return Err(if client.is_in_doubt { pending.keep(&failure.reason) } else { failure });
            }
            pending.commit()?;
            if known.is_some() && (self.replace || old.is_some()) { "replaced" } else { "added" }
        };
        if let Some(lost) = known.filter(|_| name != ROOT).and_then(|it| it.rights_beyond(read, write)) {
            warn(&format!("the token {name} loses its right to {lost}; to keep a right, repeat its option"));
        }
        warn_of_readers(&path, old.is_none());
        let shown = path.display();
        print_line(format!("{verb} the token {name}, which {}; wrote {shown}", describe(name, read, write)))
    }

    fn path(&self) -> Result<PathBuf, Failure> {
        match &self.file {
            Some(file) => Ok(file.clone()),
            None if self.name.starts_with(['.', '-']) => Err(Failure::usage(format!(
                "{}.access would be hidden or look like an option; name a file after the token's name",
                self.name
            ))),
            None => Ok(format!("{}.access", self.name).into()),
        }
    }

    /// Even `--replace` must not overwrite what may be the only copy of another valid token.
    fn refuse_other_token(
        &self,
        path: &Path,
        old: Option<&AccessFile>,
        tokens: &[TokenJson],
    ) -> Result<(), Failure> {
        let other = tokens.iter().find(|it| it.name != self.name && old.is_some_and(|old| it.is(&old.token)));
        other.map_or(Ok(()), |other| {
            let (shown, other) = (path.display(), quoted(&other.name));
            Err(Failure::failed(format!(
                "{shown} has the token {other} and stays as it is; name another file"
            )))
        })
    }

    /// The valid token that belongs in the file. `None` if both the name and the file are new.
    fn token_to_keep(
        &self,
        path: &Path,
        old: Option<&AccessFile>,
        known: Option<&TokenJson>,
        secrets: &Keyring,
    ) -> Result<Option<Token>, Failure> {
        let (name, shown) = (&self.name, path.display());
        let derived = secrets.iter().next().filter(|_| known.is_some_and(|it| it.source == "secret"));
        match (old, known, derived) {
            (_, _, Some(secret)) if old.is_none_or(|old| is_derived_root(&old.token, secrets)) => {
                Ok(Some(Token::root(secret)))
            }
            (Some(old), Some(known), _) if known.is(&old.token) => Ok(Some(old.token.clone())),
            (None, None, _) if name != ROOT => Ok(None),
            // The token may have been removed because it was stolen, so it is never added again.
            (Some(_), ..) => Err(Failure::failed(format!(
                "{shown} has a token that this cluster does not know as {name}, and stays as it is; add --replace to \
                 write a new token to it"
            ))),
            (None, ..) => Err(Failure::failed(format!(
                "the cluster has a token {name}, but the file {shown} is missing; name the file that has the token, or \
                 add --replace to revoke the token and create a new one"
            ))),
        }
    }
}

/// A run that changes neither the token nor its rights is meant to update the pins, and only the secret has the newest.
fn warn_of_copied_pins(path: &Path) {
    warn(&format!(
        "without the secret, {} gets only the pinned keys of the access file in use. To update it for a new secret, add \
         --secret-file keva.secret",
        path.display()
    ));
}

/// The URL path of a token. Tokens are named by the same rule as nodes.
fn token_path(name: &str) -> Result<String, Failure> {
    check_identity(name)
        .map_err(|problem| Failure::usage(problem.replacen("identity", "the token's name", 1)))?;
    Ok(format!("{ACCESS_PATH}/{name}"))
}

/// Says what a token may do.
fn describe(name: &str, read: &[String], write: &[String]) -> String {
    match (read, write) {
        _ if name == ROOT => "has all rights".into(),
        ([], []) => "may use only keva status and /metrics".into(),
        (_, []) => format!("may read {}", prefixes(read)),
        ([], _) => format!("may write {}", prefixes(write)),
        _ => format!("may read {} and write {}", prefixes(read), prefixes(write)),
    }
}

/// Formats one row for each token.
fn table(tokens: &[TokenJson]) -> String {
    let row =
        |it: &TokenJson| [quoted(&it.name), quoted(&it.source), prefixes(&it.read), prefixes(&it.write)];
    let head = ["NAME", "SOURCE", "READ", "WRITE"].map(String::from);
    let rows: Vec<[String; 4]> = [head].into_iter().chain(tokens.iter().map(row)).collect();
    let [a, b, c] = [0, 1, 2].map(|at| rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0));
    rows.iter()
        .map(|[name, source, read, write]| format!("{name:a$}  {source:b$}  {read:c$}  {write}\n"))
        .collect()
}

fn prefixes(list: &[String]) -> String {
    let show = |prefix: &String| if prefix.is_empty() { "(all keys)".into() } else { quoted(prefix) };
    if list.is_empty() { "-".into() } else { list.iter().map(show).collect::<Vec<_>>().join(", ") }
}

/// Quotes and escapes text that could be misread in a list, or could control the terminal.
fn quoted(text: &str) -> String {
    let is_plain = text != "-" && text.chars().all(|it| it.is_alphanumeric() || "/._-:".contains(it));
    if is_plain { text.to_owned() } else { format!("{text:?}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_cannot_be_misread() {
        let list = ["app/", "", "-", "a, b", "(all keys)", "\x1b[2J\n"].map(String::from);
        assert_eq!(prefixes(&list), r#"app/, (all keys), "-", "a, b", "(all keys)", "\u{1b}[2J\n""#);
    }
}
