//! Validates the parsed file and builds a [`Config`].

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::net::IpAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};

use toml::Spanned;

use super::Config;
use super::access::{AccessSettings, ROOT, Rights, TokenSettings};
use super::address::{default_bind_addresses, parse_address};
use super::file::{AccessTable, File, Limits, Node, Scalar, Storage, TokenTable};
use super::node::NodeConfig;
use super::path::ShellSyntax;
use super::settings::{CertificateFiles, LimitSettings, StorageSettings};
use super::suggestions::quoted;
use super::units::{UnitError, parse_bytes, parse_duration_ms, show_bytes, show_duration_ms};
use crate::limits::{
    CLIENT_CONNECTIONS_DEFAULT, CLIENT_CONNECTIONS_MAX, CLIENT_TIMEOUT_MS_MAX, CLIENT_TIMEOUT_MS_MIN,
    ELECTION_TIMEOUT_MS_DEFAULT, ELECTION_TIMEOUT_MS_MAX, ELECTION_TIMEOUT_MS_MIN, HISTORY_BYTES_MIN,
    IDENTITY_BYTES_MAX, NODES_MAX, REQUEST_TIMEOUT_MS_MAX, REQUEST_TIMEOUT_MS_MIN, SEGMENT_BYTES_MAX,
    SEGMENT_BYTES_MIN, SEGMENT_BYTES_UNIT, SNAPSHOT_LOG_BYTES_MIN, VALUE_BYTES_MAX,
};
use crate::secrets::{Keyring, TokenHash};

/// Largest `history_size`, in bytes. The history is held in memory.
pub const HISTORY_BYTES_MAX: usize = 1 << 30;
/// Smallest `memory_max`, in bytes.
pub const MEMORY_BYTES_MIN: u64 = 16 << 20;
/// Largest `memory_max`, in bytes: 16 TiB, which only catches typing errors.
pub const MEMORY_BYTES_MAX: u64 = 1 << 44;
/// Longest cluster name, in bytes. It is sent in every peer handshake.
pub const CLUSTER_NAME_BYTES_MAX: usize = 64;
/// Largest `snapshot_log_size`, in bytes. The log is memory-mapped, so 32-bit systems allow less.
pub const SNAPSHOT_LOG_BYTES_MAX: u64 = if cfg!(target_pointer_width = "32") { 512 << 20 } else { 64 << 30 };

/// The text and path of a configuration file, for error messages.
pub(super) struct Source<'a> {
    pub(super) text: &'a str,
    pub(super) path: &'a Path,
    /// The message prefix that names the `[[node]]` table being checked.
    pub(super) node: String,
}

/// The parser and the formatter of a unit.
type Unit = (fn(&str) -> Result<u64, UnitError>, fn(u64) -> String);
const TIME: Unit = (parse_duration_ms, show_duration_ms);
const SIZE: Unit = (parse_bytes, show_bytes);
const COUNT: Unit = (parse_count, |number| number.to_string());

/// A numeric setting: its name, unit, minimum and maximum.
struct Rule(&'static str, Unit, u64, u64);

impl Config {
    /// Parses and validates `text`. Error messages name `path` as the file.
    ///
    /// # Errors
    /// The text is not TOML, or a setting is invalid.
    pub fn parse(text: &str, path: &Path) -> Result<Config, String> {
        let source = Source { text, path, node: String::new() };
        source.config(toml::from_str(text).map_err(|error| source.parse_error(&error))?)
    }
}

impl Source<'_> {
    /// Validates the parsed file.
    pub(super) fn config(&self, file: File) -> Result<Config, String> {
        let trusted = file.trusted_network.filter(|trusted| *trusted.get_ref());
        if let Some(trusted) = trusted.as_ref().filter(|_| file.secret_file.is_some()) {
            let problem = "trusted_network is for clusters without a secret; delete it or secret_file";
            return Err(self.error(trusted.span(), problem));
        }
        Ok(Config {
            cluster: file.cluster.map(|it| self.name("cluster", &it, CLUSTER_NAME_BYTES_MAX)).transpose()?,
            secret_file: file.secret_file.map(|name| self.resolve_path("secret_file", &name)).transpose()?,
            secrets: Keyring::default(),
            trusts_network: trusted.is_some(),
            nodes: self.nodes(&file.node)?,
            contacts: Vec::new(),
            limits: self.limits(&file.limits)?,
            storage: self.storage(&file.storage)?,
            access: AccessSettings {
                host_names: self.host_names(&file.access.host_names)?,
                allows_plain_http: file.access.plain_http,
                certificate_files: self.certificate_files(file.access)?,
                anonymous: file.anonymous,
                tokens: self.tokens(file.token)?,
            },
        })
    }

    /// Formats a one-line error with the file and the line of `span`.
    pub(super) fn error(&self, span: Range<usize>, problem: impl Display) -> String {
        format!("{}:{}: {}{problem}", self.path.display(), self.line(span), self.node)
    }

    /// The line number at which `span` starts, counted from 1.
    pub(super) fn line(&self, span: Range<usize>) -> usize {
        let before = self.text.as_bytes().get(..span.start).unwrap_or(self.text.as_bytes());
        before.iter().filter(|byte| **byte == b'\n').count() + 1
    }

    /// Resolves a path setting. A relative path starts at the directory of the configuration file.
    fn resolve_path(&self, setting: &str, name: &Spanned<String>) -> Result<PathBuf, String> {
        let path = self.path.with_file_name(name.get_ref());
        let syntax = ShellSyntax::find(name.get_ref(), true);
        let Some(ShellSyntax { problem, meant }) = syntax.filter(|_| !path.exists()) else { return Ok(path) };
        let advice = meant.map_or("the whole path".to_owned(), |meant| format!("{setting} = '{meant}'"));
        Err(self.error(name.span(), format!("{setting} {problem}; write {advice}")))
    }

    /// Validates a numeric setting. Returns `default` if it is not set.
    fn number<T: TryFrom<u64, Error: Debug>>(
        &self,
        Rule(setting, (parse, show), lowest, highest): Rule,
        scalar: &Option<Spanned<Scalar>>,
        default: T,
    ) -> Result<T, String> {
        let Some(scalar) = scalar else { return Ok(default) };
        let text = &scalar.get_ref().0;
        // In many countries "1.000" means a thousand. Only durations may have a fraction without a unit.
        let written = self.text.get(scalar.span()).unwrap_or_default().trim_matches(['"', '\'']);
        let is_grouped =
            written.split_once('.').is_some_and(|(_, rest)| rest.len() == 3 && rest.parse::<u16>().is_ok());
        if is_grouped && parse("0.001").is_err() {
            let digits = written.replace('.', "");
            let problem = format!("{setting} has a point between its digits; write {setting} = {digits}");
            return Err(self.error(scalar.span(), problem));
        }
        let problem = match parse(text) {
            Ok(number) if (lowest..=highest).contains(&number) => {
                return Ok(T::try_from(number).expect("the maximum fits the type"));
            }
            // For a negative number, "out of range" is clearer than "malformed".
            Err(error) if error != UnitError::TooLarge && !is_negative(text) => error.to_string(),
            _ => String::from("is out of range"),
        };
        let problem =
            format!("{setting} {} {problem}; use {} to {}", quoted(text), show(lowest), show(highest));
        Err(self.error(scalar.span(), problem))
    }

    /// Validates the name of a cluster, a node or a token.
    fn name(&self, setting: &str, name: &Spanned<String>, longest: usize) -> Result<String, String> {
        check_name(setting, name.get_ref(), longest).map_err(|problem| self.error(name.span(), problem))?;
        Ok(name.get_ref().clone())
    }

    fn nodes(&self, tables: &[Spanned<Node>]) -> Result<Vec<NodeConfig>, String> {
        if let Some(surplus) = tables.get(NODES_MAX) {
            let count = tables.len();
            let problem = format!("{count} nodes; a cluster has at most {NODES_MAX}, and 3 or 5 work best");
            return Err(self.error(surplus.span(), problem));
        }
        let mut ports = BTreeMap::new();
        let check = |(position, table): (usize, &Spanned<Node>)| {
            let label = match &table.get_ref().identity {
                Some(identity) if check_identity(identity.get_ref()).is_ok() => identity.get_ref().clone(),
                _ => format!("{} in the file", position + 1),
            };
            Source { node: format!("node {label}: "), ..*self }.node(table, &tables[..position], &mut ports)
        };
        tables.iter().enumerate().map(check).collect()
    }

    /// Validates one node. `before` holds the earlier tables. `ports` maps each address and port that they use to its
    /// setting.
    fn node(
        &self,
        table: &Spanned<Node>,
        before: &[Spanned<Node>],
        ports: &mut BTreeMap<(String, u16), String>,
    ) -> Result<NodeConfig, String> {
        let node = table.get_ref();
        let missing = |setting, example| {
            self.error(
                table.span(),
                format!("{setting} is missing; add a line such as {setting} = {example}"),
            )
        };
        let identity = node.identity.as_ref().ok_or_else(|| missing("identity", "'host1'"))?;
        self.check_unique(identity, before)?;
        let address = node.address.as_ref().ok_or_else(|| missing("address", "'192.168.1.11'"))?;
        let address = parse_address(address.get_ref()).map_err(|problem| {
            self.error(address.span(), format!("address {}{problem}", quoted(address.get_ref())))
        })?;
        let mut port = |setting, scalar: &Option<Spanned<Scalar>>, example| {
            let span = scalar.as_ref().ok_or_else(|| missing(setting, example))?.span();
            let port = self.number(Rule(setting, COUNT, 1, u16::MAX.into()), scalar, 0)?;
            let own = format!("{setting} of {}", identity.get_ref());
            ports.insert((address.clone(), port), own).map_or(Ok(port), |other| {
                let problem =
                    format!("{setting} {port} is already the {other} at {address}; use another port");
                Err(self.error(span, problem))
            })
        };
        let bind_addresses = self.bind_addresses("bind_address", node.bind_address.as_ref(), || {
            default_bind_addresses(&address)
        })?;
        let clients = node.user_bind_address.as_ref();
        let user_bind_addresses =
            self.bind_addresses("user_bind_address", clients, || bind_addresses.clone())?;
        let wait_time = Rule("wait_time", TIME, ELECTION_TIMEOUT_MS_MIN, ELECTION_TIMEOUT_MS_MAX);
        Ok(NodeConfig {
            identity: identity.get_ref().clone(),
            keva_port: port("keva_port", &node.keva_port, "8370")?,
            user_port: port("user_port", &node.user_port, "8380")?,
            wait_time_ms: self.number(wait_time, &node.wait_time, ELECTION_TIMEOUT_MS_DEFAULT)?,
            votes: node.votes.unwrap_or(true),
            bind_addresses,
            user_bind_addresses,
            address,
        })
    }

    /// Checks that the identity is valid, and that no earlier node has it.
    fn check_unique(&self, identity: &Spanned<String>, before: &[Spanned<Node>]) -> Result<(), String> {
        let name = self.name("identity", identity, IDENTITY_BYTES_MAX)?;
        let mut others = before.iter().filter_map(|table| table.get_ref().identity.as_ref());
        let Some(other) = others.find(|other| *other.get_ref() == name) else { return Ok(()) };
        let line = self.line(other.span());
        let problem = format!("line {line} has the same identity; give every node its own");
        Err(self.error(identity.span(), problem))
    }

    /// Host names are refused, because a listening socket would not follow a change of their address.
    fn bind_addresses(
        &self,
        setting: &str,
        bind_address: Option<&Spanned<String>>,
        default: impl Fn() -> Vec<IpAddr>,
    ) -> Result<Vec<IpAddr>, String> {
        let Some(bind_address) = bind_address else { return Ok(default()) };
        let text = bind_address.get_ref();
        let ip = if text == "localhost" { "127.0.0.1" } else { text };
        ip.parse().map(|ip| vec![ip]).map_err(|_| {
            let advice = "is not an IP address; give one of this host's, or '0.0.0.0' for all";
            self.error(bind_address.span(), format!("{setting} {} {advice}", quoted(text)))
        })
    }

    fn limits(&self, file: &Limits) -> Result<LimitSettings, String> {
        let default = LimitSettings::default();
        let size = Rule("max_value_size", SIZE, 1, VALUE_BYTES_MAX as u64);
        let clients = Rule("client_connections", COUNT, 1, CLIENT_CONNECTIONS_MAX as u64);
        let request = Rule("request_timeout", TIME, REQUEST_TIMEOUT_MS_MIN, REQUEST_TIMEOUT_MS_MAX);
        let [idle, head, stall] = ["idle_timeout", "head_timeout", "stall_timeout"]
            .map(|setting| Rule(setting, TIME, CLIENT_TIMEOUT_MS_MIN, CLIENT_TIMEOUT_MS_MAX));
        let history = Rule("history_size", SIZE, HISTORY_BYTES_MIN as u64, HISTORY_BYTES_MAX as u64);
        let memory = Rule("memory_max", SIZE, MEMORY_BYTES_MIN, MEMORY_BYTES_MAX);
        Ok(LimitSettings {
            value_bytes_max: self.number(size, &file.max_value_size, default.value_bytes_max)?,
            client_connections_max: self.number(
                clients,
                &file.client_connections,
                CLIENT_CONNECTIONS_DEFAULT,
            )?,
            request_timeout_ms: self.number(request, &file.request_timeout, default.request_timeout_ms)?,
            idle_timeout_ms: self.number(idle, &file.idle_timeout, default.idle_timeout_ms)?,
            head_timeout_ms: self.number(head, &file.head_timeout, default.head_timeout_ms)?,
            stall_timeout_ms: self.number(stall, &file.stall_timeout, default.stall_timeout_ms)?,
            history_bytes: self.number(history, &file.history_size, default.history_bytes)?,
            memory_bytes_max: Some(self.number(memory, &file.memory_max, 0)?).filter(|bytes| *bytes > 0),
        })
    }

    fn storage(&self, file: &Storage) -> Result<StorageSettings, String> {
        let default = StorageSettings::default();
        let segment = Rule("segment_size", SIZE, SEGMENT_BYTES_MIN as u64, SEGMENT_BYTES_MAX as u64);
        let log = Rule("snapshot_log_size", SIZE, SNAPSHOT_LOG_BYTES_MIN, SNAPSHOT_LOG_BYTES_MAX);
        let segment_bytes = self.number(segment, &file.segment_size, default.segment_bytes)?;
        if let Some(size) = &file.segment_size
            && !segment_bytes.is_multiple_of(SEGMENT_BYTES_UNIT)
        {
            let unit = show_bytes(SEGMENT_BYTES_UNIT as u64);
            let text = quoted(&size.get_ref().0);
            let problem = format!("segment_size {text} is out of range; use a multiple of {unit}");
            return Err(self.error(size.span(), problem));
        }
        let snapshot_log_bytes = self.number(log, &file.snapshot_log_size, default.snapshot_log_bytes)?;
        Ok(StorageSettings { segment_bytes, snapshot_log_bytes })
    }

    fn certificate_files(&self, access: AccessTable) -> Result<Option<CertificateFiles>, String> {
        let (certificate, key) = match (access.certificate_file, access.key_file) {
            (None, None) => return Ok(None),
            (Some(certificate), Some(key)) => (certificate, key),
            (Some(alone), None) | (None, Some(alone)) => {
                let problem = "certificate_file and key_file belong together; set both, or delete this line";
                return Err(self.error(alone.span(), problem));
            }
        };
        if cfg!(not(feature = "tls")) {
            let problem = "this program was built without TLS; delete certificate_file and key_file";
            return Err(self.error(certificate.span(), problem));
        }
        let certificate = self.resolve_path("certificate_file", &certificate)?;
        Ok(Some(CertificateFiles { certificate, key: self.resolve_path("key_file", &key)? }))
    }

    fn tokens(&self, tables: Vec<Spanned<TokenTable>>) -> Result<Vec<TokenSettings>, String> {
        let mut tokens: Vec<TokenSettings> = Vec::new();
        for table in tables {
            let span = table.span();
            let TokenTable { name: Some(name), sha256: Some(sha256), read, write } = table.into_inner()
            else {
                let problem = "a [[token]] needs name and sha256; keva token prints the whole table";
                return Err(self.error(span, problem));
            };
            let (name_span, name) = (name.span(), self.name("name", &name, IDENTITY_BYTES_MAX)?);
            if name == ROOT || tokens.iter().any(|other| other.name == name) {
                let problem = format!("there is another token {name}; rename this one, or delete the other");
                return Err(self.error(name_span, problem));
            }
            let problem = "sha256 must be 64 hexadecimal digits; keva token prints the whole table";
            let hash =
                TokenHash::parse(sha256.get_ref()).ok_or_else(|| self.error(sha256.span(), problem))?;
            if let Some(other) = tokens.iter().find(|other| other.sha256 == hash) {
                let problem = format!("{} has the same token; put all its rights into one table", other.name);
                return Err(self.error(sha256.span(), problem));
            }
            tokens.push(TokenSettings { name, sha256: hash, rights: Rights { read, write } });
        }
        Ok(tokens)
    }

    /// Validates `host_names`, which have no scheme and no port.
    fn host_names(&self, names: &[Spanned<String>]) -> Result<Vec<String>, String> {
        let check = |name: &Spanned<String>| {
            let text = name.get_ref();
            if parse_address(text).is_ok() {
                return Ok(text.strip_suffix('.').unwrap_or(text).to_owned());
            }
            let advice = "is not a host name; write it without http:// and port";
            Err(self.error(name.span(), format!("{} in host_names {advice}", quoted(text))))
        };
        names.iter().map(check).collect()
    }
}

/// A whole number without a unit.
fn parse_count(text: &str) -> Result<u64, UnitError> {
    let text = text.trim();
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(UnitError::Malformed);
    }
    text.parse().map_err(|_| UnitError::TooLarge)
}

fn is_negative(text: &str) -> bool {
    text.trim().strip_prefix('-').is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
}

/// Validates a node's identity.
///
/// # Errors
/// The rule that the identity breaks.
pub fn check_identity(identity: &str) -> Result<(), String> {
    check_name("identity", identity, IDENTITY_BYTES_MAX)
}

/// Refuses names that could be misread in a log, a header or a shell.
fn check_name(setting: &str, name: &str, longest: usize) -> Result<(), String> {
    if name.is_empty() {
        return Err(format!("{setting} is empty; give it a name"));
    }
    if name.len() > longest {
        return Err(format!("{setting} has {} bytes; shorten it to {longest} at most", name.len()));
    }
    let is_allowed = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    name.chars().find(|c| !is_allowed(c)).map_or(Ok(()), |character| {
        let advice = "use letters, digits, dots, dashes and underscores";
        Err(format!("{setting} {} contains {character:?}; {advice}", quoted(name)))
    })
}
