//! `keva token`: creates an access file without asking the cluster. `keva access` and `keva ca` share its options.

use std::io::{Write as _, stdout};
use std::path::{Path, PathBuf};

use clap::Args;
use rustix::fs::{FileType, Mode, fstat};

use crate::common::config::{Config, ROOT, TokenSettings, pattern_hint};
#[cfg(feature = "tls")]
use crate::common::secrets::certificate::authority_pem;
use crate::common::secrets::{AccessFile, AccessNotes, DefaultScheme, Keyring, Secret, Token};
use crate::common::util::files::read_small;
use crate::common::util::text::decode;
use crate::tools::failure::Failure;
use crate::tools::mistakes::files::exposure;
use crate::tools::mistakes::force::Force;
use crate::tools::mistakes::spelling::ends_in_word;
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::quoted;

/// The options with which `keva ca`, `keva token` and `keva access` find the cluster's secret.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[group(required = true, multiple = true)]
#[cfg_attr(
    not(feature = "tls"),
    expect(unreachable_pub, reason = "only `keva ca` makes it part of `Command`")
)]
pub struct ClusterFiles {
    /// The cluster's configuration file, which names the secret file
    #[arg(long, value_name = "FILE", env = "KEVA_CONFIG_FILE", hide_env_values = true)]
    pub config_file: Option<PathBuf>,

    /// The secret file, if there is no configuration file or it does not name one
    #[arg(long, value_name = "FILE", env = "KEVA_SECRET_FILE", hide_env_values = true)]
    pub secret_file: Option<PathBuf>,
}

impl ClusterFiles {
    /// Reads the configuration and the secret.
    ///
    /// # Errors
    /// A file is unreadable or invalid.
    pub(crate) fn read(&self) -> Result<Config, Failure> {
        Config::from_files(self.config_file.as_deref(), self.secret_file.as_deref()).map_err(Failure::usage)
    }

    /// `keva ca`: prints the certificate of the cluster's authority.
    #[cfg(feature = "tls")]
    pub(crate) fn print_authority(&self) -> Result<(), Failure> {
        let config = self.read()?;
        if config.secrets.is_empty() {
            return Err(Failure::usage(
                "there is no secret_file in keva.toml; the authority is derived from it",
            ));
        }
        let authorities: String = config.secrets.iter().map(authority_pem).collect();
        write!(stdout(), "{authorities}").map_err(Failure::failed)
    }
}

/// The options that give a token its rights.
#[derive(Args, Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct RightsOptions {
    /// Allow reading keys with this prefix ('' means all keys); every token can also use keva status and
    /// /metrics, and has the rights of clients without a token
    #[arg(long, value_name = "PREFIX")]
    pub(crate) read: Vec<String>,

    /// Allow reading and writing keys with this prefix
    #[arg(long, value_name = "PREFIX")]
    pub(crate) write: Vec<String>,
}

impl RightsOptions {
    pub(crate) fn is_empty(&self) -> bool {
        self.read.is_empty() && self.write.is_empty()
    }

    pub(crate) fn refuse_for_root(&self, name: &str) -> Result<(), Failure> {
        if name == ROOT && !self.is_empty() {
            return Err(Failure::usage("root has all rights; omit --read and --write"));
        }
        Ok(())
    }

    /// Describes the prefixes that look like a pattern, or lack their final slash. The keys of today do not matter,
    /// because a token also reaches those that are written later. The prefixes in `granted` give nothing new.
    pub(crate) fn suspicions(&self, granted: &RightsOptions) -> Vec<String> {
        let new_read = self.read.iter().filter(|prefix| !granted.read.contains(prefix));
        let new_write = self.write.iter().filter(|prefix| !granted.write.contains(prefix));
        let mut suspicions = Vec::new();
        for prefix in new_read.chain(new_write) {
            if let Some(hint) = pattern_hint(prefix) {
                suspicions.push(hint);
            } else if ends_in_word(prefix) {
                suspicions.push(format!(
                    "the prefix {} has no slash at its end, so the token would also reach keys such as {}; for \
                     the folder alone, write {}",
                    quoted(prefix),
                    quoted(&format!("{prefix}-other/key")),
                    quoted(&format!("{prefix}/"))
                ));
            }
        }
        suspicions
    }
}

/// The nodes and the CA for the access file that `keva token` writes. If the `old` file names nodes, it keeps them,
/// because keva.toml need not list those that have joined later.
fn notes(config: &Config, old: Option<&AccessFile>) -> AccessNotes {
    let mut notes = AccessNotes { authorities: config.secrets.authorities(), ..AccessNotes::default() };
    if old.is_none_or(|old| old.notes.nodes.is_empty()) {
        let lacks_tls = config.trusts_network && config.access.certificate_files.is_none();
        let scheme = if lacks_tls { "http://" } else { "" };
        notes.nodes = config.nodes.iter().map(|node| format!("{scheme}{}", node.client_address())).collect();
    }
    notes
}

/// Whether this is the root token of one of the secrets.
pub(crate) fn is_derived_root(token: &Token, secrets: &Keyring) -> bool {
    secrets.iter().any(|secret| Token::root(secret) == *token)
}

/// `keva secret`: creates the secret file, or adds a new secret to it.
///
/// # Errors
/// Other users could read the file; or see [`Keyring::write_new`].
pub(in crate::tools) fn write_secret(file: &Path, rotate: bool, force: Force) -> Result<(), Failure> {
    if file == Path::new("-") {
        return print_secret(rotate);
    }
    // In the other cases, the write fails and says why.
    let is_written = if rotate { Keyring::read(file).is_ok() } else { !file.exists() };
    if is_written {
        force.refuse(exposure(file))?;
    }
    Keyring::write_new(file, rotate).map_err(Failure::failed)
}

/// `keva secret -`: prints a new secret.
fn print_secret(rotate: bool) -> Result<(), Failure> {
    if rotate {
        return Err(Failure::usage(
            "--rotate adds a secret to a file, and - is standard output; name the file",
        ));
    }
    if let Ok(output) = fstat(stdout())
        && FileType::from_raw_mode(output.st_mode).is_file()
        && Mode::from_raw_mode(output.st_mode).contains(Mode::ROTH)
    {
        warn("all users of this host can read the file with the secret; restrict it with chmod o-r");
    }
    writeln!(stdout(), "{}", Secret::random().to_text()).map_err(Failure::failed)
}

/// Parses the path of an access file that a command writes. It is also read and updated, so it cannot be standard output.
pub(crate) fn access_path(text: &str) -> Result<PathBuf, &'static str> {
    if text.is_empty() || text == "-" {
        return Err("an access file needs a name, and cannot be standard output");
    }
    Ok(text.into())
}

/// Warns if other users can read an access file that keeps its token. They have that token already.
pub(crate) fn warn_of_readers(path: &Path) {
    if let Some(exposure) = exposure(path) {
        warn(&exposure);
    }
}

/// The arguments of `keva token`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
If root's token was replaced, the nodes refuse the one that this command writes. Then use
keva access add root --replace --secret-file FILE.")]
pub struct TokenArguments {
    /// The token's name; the token root has all rights and exists in every cluster that has a secret
    #[arg(value_name = "NAME")]
    name: String,

    /// The access file to create, for curl -K and KEVA_ACCESS_FILE; if it has this token already, it is
    /// updated
    #[arg(value_name = "FILE", value_parser = access_path)]
    file: PathBuf,

    #[command(flatten)]
    rights: RightsOptions,

    #[command(flatten)]
    cluster: ClusterFiles,

    #[command(flatten)]
    force: Force,
}

impl TokenArguments {
    /// Writes the access file, and prints the table to add to keva.toml.
    ///
    /// # Errors
    /// The arguments or the configuration are invalid, or the file cannot be written.
    pub fn run(&self) -> Result<(), Failure> {
        let config = self.cluster.read()?;
        let old = AccessFile::read(&self.file).ok();
        self.rights.refuse_for_root(&self.name)?;
        if self.name == ROOT {
            return self.write_root(&config, old.as_ref());
        }

        let known = config.access.tokens.iter().find(|known| known.name == self.name);
        if let Some(known) = known
            && let Some(old) = &old
            && known.sha256 == old.token.hash()
        {
            return self.update(&config, known, old);
        }
        self.create(&config)
    }

    /// Writes the root token, which is derived from the newest secret.
    fn write_root(&self, config: &Config, old: Option<&AccessFile>) -> Result<(), Failure> {
        let Some(secret) = config.secrets.iter().next() else {
            return Err(Failure::usage(
                "there is no secret_file in keva.toml, and the root token needs a secret; add --secret-file",
            ));
        };
        if let Some(old) = old
            && !is_derived_root(&old.token, &config.secrets)
        {
            return Err(Failure::failed(format!(
                "{} exists already and stays as it is; if its token is from keva access add, update it with \
                 that command; otherwise name another file, or remove it first",
                self.file.display()
            )));
        }

        let token = Token::root(secret);
        if old.is_some_and(|old| old.token == token) {
            warn_of_readers(&self.file);
        } else if old.is_some() || !self.file.exists() {
            self.force.refuse(exposure(&self.file))?;
        }
        self.write_file(config, token, old)
    }

    /// Updates the pinned TLS keys of an access file whose token is in keva.toml already.
    fn update(&self, config: &Config, known: &TokenSettings, old: &AccessFile) -> Result<(), Failure> {
        let has_same_rights =
            known.rights.read == self.rights.read && known.rights.write == self.rights.write;
        if !self.rights.is_empty() && !has_same_rights {
            let advice = "change them there, or omit --read and --write";
            return Err(Failure::usage(format!("keva.toml gives {} other rights; {advice}", self.name)));
        }

        warn_of_readers(&self.file);
        self.write_file(config, old.token.clone(), Some(old))
    }

    /// Writes an access file with a new token, and prints the `[[token]]` table for keva.toml.
    fn create(&self, config: &Config) -> Result<(), Failure> {
        let token = Token::random();
        let table = self.table(&token);
        self.check_table(&table)?;

        let mut suspicions = self.rights.suspicions(&RightsOptions::default());
        if !self.file.exists() {
            suspicions.extend(exposure(&self.file));
        }
        self.force.refuse(suspicions)?;

        self.write_file(config, token, None)?;
        stdout().write_all(table.as_bytes()).map_err(Failure::failed)
    }

    /// The `[[token]]` table for keva.toml. It has only the token's hash, so it contains nothing secret.
    fn table(&self, token: &Token) -> String {
        let name = &self.name;
        let hash = token.hash();
        // JSON strings and arrays are valid TOML too.
        let read = serde_json::to_string(&self.rights.read).expect("strings are JSON");
        let write = serde_json::to_string(&self.rights.write).expect("strings are JSON");
        format!("\n[[token]]\nname = '{name}'\nsha256 = '{hash}'\nread = {read}\nwrite = {write}\n")
    }

    /// Checks that keva.toml is still valid with `table` appended, so that an error shows now, not when the nodes
    /// restart.
    fn check_table(&self, table: &str) -> Result<(), Failure> {
        let file = self.cluster.config_file.as_deref();
        let bytes = match file {
            Some(path) => read_small(path).map_err(Failure::failed)?,
            None => Vec::new(),
        };

        let text = decode(&bytes).map_err(Failure::usage)?.into_owned() + table;
        let shown_path = file.unwrap_or(Path::new("keva.toml"));
        Config::parse(&text, shown_path).map_err(Failure::usage)?;
        Ok(())
    }

    /// Writes the access file with this token. `old` is the current content of the file, if the file is to be replaced.
    fn write_file(&self, config: &Config, token: Token, old: Option<&AccessFile>) -> Result<(), Failure> {
        let pins = config.trust().pins();
        let has_own_certificate = config.access.certificate_files.is_some();
        let needs_pins = !config.trusts_network && !has_own_certificate;
        let had_pins = old.is_some_and(|old| !old.pins.is_empty());
        let loses_pins = had_pins && pins.is_empty();
        if loses_pins && needs_pins {
            let missing = "there is no secret_file in keva.toml, which the client needs to verify the nodes; \
                           add --secret-file";
            return Err(Failure::usage(missing));
        }

        let has_file = old.is_some();
        let notes = notes(config, old);
        let scheme = DefaultScheme::new(has_own_certificate || !pins.is_empty());
        AccessFile { token, pins, notes }.write(&self.file, has_file, scheme).map_err(Failure::failed)
    }
}
