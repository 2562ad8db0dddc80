//! `keva access`: adds, lists, changes and removes the tokens that the cluster stores, and shows access files.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};

use crate::client::access::{KnownToken, NewToken};
use crate::client::{Client, ErrorKind};
use crate::common::config::ROOT;
use crate::common::config::check::check_token_name;
use crate::common::secrets::{AccessFile, DefaultScheme, Keyring, Token};
use crate::tools::admin::access_certificate::check_tls;
use crate::tools::admin::access_limits::LimitOptions;
use crate::tools::admin::access_list::List;
use crate::tools::admin::access_login::{Credentials, Session};
use crate::tools::admin::access_nodes::{dropped_node_warning, fetch_nodes};
use crate::tools::admin::access_purpose::Purpose;
use crate::tools::admin::access_rights::{NewRights, RightsChange, describe};
use crate::tools::admin::access_show::Show;
use crate::tools::admin::pending_file::PendingFile;
use crate::tools::admin::token::{
    ClusterFiles, RightsOptions, access_path, is_derived_root, warn_of_readers,
};
use crate::tools::failure::Failure;
use crate::tools::mistakes::files::exposure;
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::names::suggestion;
use crate::tools::options::ClientOptions;
use crate::tools::terminal::output::{print_line, warn};
use crate::tools::terminal::table::quoted;

const EXAMPLES: &str = "\
add, list, change and remove need the secret (--secret-file or --config-file), or root's access file.

Examples:
  Create a token and its access file, web.access:
    keva access add web --read app/ --write app/visits/ --secret-file keva.secret

  Create the token for keva service install mqtt:
    keva access add mqtt --for lock --access-file root.access

  Create the token for keva env common/ shop/prod/ --service shop:
    keva access add shop --for env --read common/ --access-file root.access

  Give the token other rights; its client keeps its file:
    keva access change web --read app/ --read shop/ --access-file root.access

  Give a team 20 MiB, or a contractor 90 days:
    keva access change shop --quota 20MiB --access-file root.access
    keva access add ext --write shop/ --expires 90d --access-file root.access

  Show from which addresses a token was used:
    keva access list web --access-file root.access

  Replace a token that was lost or stolen:
    keva access add web --replace --access-file root.access

  Give the token and the CA to a program that cannot read an access file:
    keva access show web.access --token
    keva access show web.access --ca > ca.pem

More help: keva help access, keva help teams";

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
    pub(crate) options: ClientOptions,
}

#[derive(Subcommand, Clone, PartialEq, Eq, Debug)]
enum AccessCommand {
    /// Create a token and its access file; if the file has the token already, update the file and the rights
    Add(Add),
    /// List the tokens, their rights and limits, and how much each is used
    #[command(visible_alias = "ls")]
    List(List),
    /// Replace the rights, the quota or the end of a token; the other two stay, and the client keeps its file
    Change(RightsChange),
    /// Revoke a token, and end its open watches
    #[command(visible_alias = "rm")]
    Remove {
        /// The token's name
        name: String,
    },
    /// Print the nodes and pinned keys of an access file, or its token, or its CA; it asks no node
    Show(Show),
}

#[derive(Args, Clone, PartialEq, Eq, Debug)]
struct Add {
    /// The token's name; root is the administrator's token
    name: String,

    /// The access file to write, for curl -K and KEVA_ACCESS_FILE [default: NAME.access]
    #[arg(value_parser = access_path)]
    file: Option<PathBuf>,

    #[command(flatten)]
    rights: RightsOptions,

    /// Also give the rights that the service NAME needs with this command: lock, hold, once, pull or env
    #[arg(long = "for", value_name = "COMMAND", hide_possible_values = true)]
    purpose: Option<Purpose>,

    #[command(flatten)]
    limits: LimitOptions,

    /// Create a new token even if the name or the file has one; the name's old token stops working
    #[arg(long)]
    replace: bool,

    #[command(flatten)]
    force: Force,
}

impl Access {
    /// The names of the cluster's tokens.
    pub(crate) fn token_names(
        cluster: &ClusterFiles,
        options: &ClientOptions,
    ) -> Result<Vec<String>, Failure> {
        let session = Credentials::find(cluster, options)?.log_in(options)?;
        Ok(session.tokens.into_iter().map(|token| token.name).collect())
    }

    pub(crate) fn run(&self) -> Result<(), Failure> {
        let credentials = || Credentials::find(&self.cluster, &self.options);
        match &self.command {
            AccessCommand::Add(add) => add.with_service_rights()?.run(credentials()?, &self.options),
            AccessCommand::List(list) => list.run(credentials()?.log_in(&self.options)?),
            AccessCommand::Change(change) => change.run(credentials()?, &self.options),
            AccessCommand::Remove { name } => {
                let credentials = credentials()?;
                check_token_name(name).map_err(Failure::usage)?;
                let mut session = credentials.log_in(&self.options)?;
                session.client.call().remove_token(name)?;
                print_line(format!("removed {name}"))
            }
            AccessCommand::Show(show) => show.run(self.options.access_file.as_deref()),
        }
    }
}

/// What `keva access add` has done with the token.
#[derive(Clone, Copy)]
enum TokenChange {
    Added,
    Kept,
    Replaced,
}

impl Add {
    /// Returns a copy of these arguments, with the rights added that `--for` stands for.
    fn with_service_rights(&self) -> Result<Add, Failure> {
        let mut add = self.clone();
        if let Some(purpose) = self.purpose {
            purpose.grant(&self.name, &mut add.rights)?;
        }
        Ok(add)
    }

    fn run(&self, mut credentials: Credentials, options: &ClientOptions) -> Result<(), Failure> {
        check_token_name(&self.name).map_err(Failure::usage)?;
        let path = self.path()?;
        self.rights.refuse_for_root(&self.name)?;
        self.limits.refuse_for_root(&self.name)?;

        let pending = PendingFile::open(&path)?;
        // An interrupted run may have replaced the token that this run was given.
        if self.is_root()
            && let Some(token) = &pending.token
        {
            credentials.tokens.push(token.clone());
        }

        let mut session = credentials.log_in(options)?;
        self.limits.check_level(&mut session.client)?;
        self.refuse_other_token(&path, pending.old.as_ref(), &session.tokens)?;

        let known = session.tokens.iter().find(|token| token.name == self.name);
        let kept = self.token_to_keep(&path, &pending, known, &credentials.secrets)?;
        let old = pending.old.as_ref();
        let mut suspicions = Vec::new();
        if !self.is_root() {
            suspicions.extend(self.new_rights(known).suspicions(known));
        }
        if old.is_some_and(|old| kept.as_ref() == Some(&old.token)) {
            warn_of_readers(&path);
        } else {
            suspicions.extend(exposure(&path));
        }
        suspicions.extend(add_nodes(&mut session.client, &mut credentials, &options.endpoint, old));
        // With a file, --replace also serves to overwrite a token that was removed. With rights, it may serve a script
        // that sets up a new cluster. Otherwise the user would believe that a stolen token is revoked.
        if self.replace && known.is_none() && old.is_none() && !self.is_root() {
            let name = &self.name;
            let hint = suggestion(name, session.tokens.iter().map(|token| token.name.as_str()));
            let problem = format!("there is no token {name} to replace, so all tokens stay valid{hint}");
            if self.rights.is_empty() {
                suspicions.push(problem);
            } else {
                warn(&problem);
            }
        }
        self.force.refuse(suspicions)?;

        let node_warning =
            old.and_then(|old| dropped_node_warning(&path, &old.notes, &credentials.notes.nodes));
        self.apply(&path, kept, pending, credentials, session)?;
        if let Some(warning) = node_warning {
            warn(&warning);
        }
        Ok(())
    }

    /// Writes the access file with the `kept` token or a new one, and reports what was done.
    fn apply(
        &self,
        path: &Path,
        kept: Option<Token>,
        pending: PendingFile,
        credentials: Credentials,
        mut session: Session,
    ) -> Result<(), Failure> {
        let known = session.tokens.iter().find(|token| token.name == self.name);
        let rights = self.new_rights(known);
        let has_file = pending.old.is_some();
        let limits = self.limits.describe_result(known.map(|known| &known.limits));
        let description = describe(&self.name, rights.read, rights.write) + &limits;

        if let Some(token) = kept {
            let changed_rights = known.filter(|_| !self.is_root()).and_then(|known| rights.if_changed(known));
            if changed_rights.is_some() || !self.limits.is_empty() {
                session.client.call().change_token(
                    &self.name,
                    changed_rights.as_ref(),
                    self.limits.new_limits(),
                )?;
                self.limits.warn_if_exceeded(&mut session.client, &self.name);
            }

            let has_copied_pins = credentials.secrets.is_empty() && !credentials.pins.is_empty();
            if has_copied_pins && self.rights.is_empty() && self.limits.is_empty() {
                warn_of_copied_pins(path);
            }
            let file = AccessFile { token, pins: credentials.pins, notes: credentials.notes };
            file.write(path, has_file, credentials.scheme).map_err(Failure::failed)?;
            return self.report(TokenChange::Kept, path, has_file, &description);
        }

        self.create_token(&mut session.client, pending, credentials, rights)?;
        self.limits.warn_if_exceeded(&mut session.client, &self.name);
        let is_replaced = known.is_some() && (self.replace || has_file);
        let change = if is_replaced { TokenChange::Replaced } else { TokenChange::Added };
        self.report(change, path, has_file, &description)
    }

    fn is_root(&self) -> bool {
        self.name == ROOT
    }

    /// The rights that the token will have. Without `--read` and `--write`, a known token keeps its rights.
    fn new_rights<'a>(&'a self, known: Option<&'a KnownToken>) -> NewRights<'a> {
        if let Some(known) = known
            && self.rights.is_empty()
            && !self.is_root()
        {
            return NewRights { read: &known.read, write: &known.write };
        }
        NewRights { read: &self.rights.read, write: &self.rights.write }
    }

    /// Stores a new token: first in the pending file, then in the cluster, and then in the access file.
    fn create_token(
        &self,
        client: &mut Client,
        mut pending: PendingFile,
        credentials: Credentials,
        rights: NewRights<'_>,
    ) -> Result<(), Failure> {
        let token = pending.prepare(credentials.pins, credentials.notes, credentials.scheme)?;
        let replaces = self.replace || self.is_root();
        let new_token = NewToken { replaces, ..rights.given_to(&token, self.limits.new_limits()) };

        match client.call().put_token(&self.name, &new_token) {
            Ok(()) => pending.commit(),
            Err(error) if matches!(error.kind, ErrorKind::Unknown | ErrorKind::BadReply) => {
                let reason = pending.keep(&error.reason);
                Err(Failure::caused_by(error, reason))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Prints what was done with the token and its access file. `had_file` says whether the file existed before.
    fn report(
        &self,
        change: TokenChange,
        path: &Path,
        had_file: bool,
        description: &str,
    ) -> Result<(), Failure> {
        let name = &self.name;
        let verb = match change {
            TokenChange::Added => "added",
            TokenChange::Replaced => "replaced",
            TokenChange::Kept if had_file => "kept",
            // Root's first token comes from the secret. It was there before, but the user has never seen it.
            TokenChange::Kept => return print_line(format!("wrote {}, which {description}", path.display())),
        };
        print_line(format!("{verb} the token {name}, which {description}; wrote {}", path.display()))
    }

    fn path(&self) -> Result<PathBuf, Failure> {
        if let Some(file) = &self.file {
            return Ok(file.clone());
        }

        let name = &self.name;
        if name.starts_with(['.', '-']) {
            return Err(Failure::usage(format!(
                "{name}.access would be hidden or look like an option; give a file name too: keva access add \
                 NAME FILE"
            )));
        }
        Ok(format!("{name}.access").into())
    }

    /// Fails if the `old` access file holds a valid token that has another name. Even `--replace` must not overwrite
    /// what may be the only copy of another valid token.
    fn refuse_other_token(
        &self,
        path: &Path,
        old: Option<&AccessFile>,
        tokens: &[KnownToken],
    ) -> Result<(), Failure> {
        let Some(old) = old else { return Ok(()) };
        for other in tokens {
            if other.name != self.name && other.is(&old.token) {
                return Err(Failure::failed(format!(
                    "{} has the token {} and stays as it is; name another file",
                    path.display(),
                    quoted(&other.name)
                )));
            }
        }
        Ok(())
    }

    /// Returns the existing token that the access file should keep or get. `None` means that the access file gets a new
    /// token, which is the one in the `pending` file.
    fn token_to_keep(
        &self,
        path: &Path,
        pending: &PendingFile,
        known: Option<&KnownToken>,
        secrets: &Keyring,
    ) -> Result<Option<Token>, Failure> {
        let is_known = |token: &Token| known.is_some_and(|known| known.is(token));
        let is_resumed = pending.token.as_ref().is_some_and(is_known);
        if self.replace || is_resumed {
            return Ok(None);
        }

        let is_from_secret = known.is_some_and(|known| known.source == "secret");
        let has_other_token = pending.old.as_ref().is_some_and(|old| !is_derived_root(&old.token, secrets));
        if is_from_secret
            && !has_other_token
            && let Some(secret) = secrets.iter().next()
        {
            return Ok(Some(Token::root(secret)));
        }

        let name = &self.name;
        let shown = path.display();
        match &pending.old {
            Some(old) if is_known(&old.token) => Ok(Some(old.token.clone())),
            // The token may have been removed because it was stolen, so it is never added again.
            Some(_) => Err(Failure::failed(format!(
                "{shown} has a token that this cluster does not know as {name}, and stays as it is; add \
                 --replace to write a new token to it"
            ))),
            None if known.is_none() && !self.is_root() => Ok(None),
            None => Err(Failure::failed(format!(
                "the cluster has a token {name}, but the file {shown} is missing; name the file that has the \
                 token, or add --replace to revoke the token and create a new one; to set only its rights, \
                 use keva access change"
            ))),
        }
    }
}

/// Adds the cluster's nodes and their scheme to the `credentials` for an access file. Returns a suspicion if clients
/// could not use that file.
fn add_nodes(
    client: &mut Client,
    credentials: &mut Credentials,
    given: &[String],
    old: Option<&AccessFile>,
) -> Option<String> {
    let mut suspicion = None;
    credentials.notes.nodes = match fetch_nodes(client, credentials, given, old) {
        Ok(nodes) => nodes,
        Err(error) => {
            suspicion =
                Some(format!("the access file would not get the current nodes: {error}; try again later"));
            Vec::new()
        }
    };

    if !credentials.pins.is_empty() {
        credentials.scheme = DefaultScheme::Https;
        return suspicion;
    }
    let (scheme, missing_name) = check_tls(client, &credentials.notes.nodes);
    credentials.scheme = scheme;
    suspicion.or(missing_name.map(String::from))
}

/// Warns that the TLS pins were copied from the access file in use, and may be out of date. A user who keeps the token
/// and specifies no rights probably wants to refresh the pins, which needs the cluster's secret.
fn warn_of_copied_pins(path: &Path) {
    warn(&format!(
        "without the secret, {} gets only the pinned keys of the access file in use. To update it for a new \
         secret, add --secret-file keva.secret",
        path.display()
    ));
}
