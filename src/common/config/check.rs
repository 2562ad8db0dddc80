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
use crate::common::limits::{
    CLIENT_CONNECTIONS_DEFAULT, CLIENT_CONNECTIONS_MAX, CLIENT_TIMEOUT_MS_MAX, CLIENT_TIMEOUT_MS_MIN,
    ELECTION_TIMEOUT_MS_DEFAULT, ELECTION_TIMEOUT_MS_MAX, ELECTION_TIMEOUT_MS_MIN, IDENTITY_BYTES_MAX,
    NODES_MAX, RECENT_CHANGES_BYTES_MIN, REQUEST_TIMEOUT_MS_MAX, REQUEST_TIMEOUT_MS_MIN, SEGMENT_BYTES_MAX,
    SEGMENT_BYTES_MIN, SEGMENT_BYTES_UNIT, SNAPSHOT_LOG_BYTES_MIN, VALUE_BYTES_MAX,
};
use crate::common::secrets::{Keyring, TokenHash};

/// Largest `history_size`, in bytes. The change buffer is kept in memory.
pub const RECENT_CHANGES_BYTES_MAX: usize = 1 << 30;
/// Smallest `memory_max`, in bytes.
pub(crate) const MEMORY_BYTES_MIN: u64 = 16 << 20;
/// Largest `memory_max`, in bytes: 16 TiB, which only catches typing errors.
pub(crate) const MEMORY_BYTES_MAX: u64 = 1 << 44;
/// Longest cluster name, in bytes. It is sent in every peer handshake.
pub(crate) const CLUSTER_NAME_BYTES_MAX: usize = 64;
/// Largest `snapshot_log_size`, in bytes. The log is memory-mapped, so 32-bit systems allow less.
pub const SNAPSHOT_LOG_BYTES_MAX: u64 = if cfg!(target_pointer_width = "32") { 512 << 20 } else { 64 << 30 };

/// The text and path of a configuration file, for error messages.
pub(super) struct ConfigText<'a> {
    pub(super) text: &'a str,
    pub(super) path: &'a Path,
    /// The message prefix that names the `[[node]]` table being checked.
    pub(super) node: String,
}

/// What is wrong in a configuration file.
pub(super) struct Mistake {
    /// The line number, counted from 1.
    pub(super) line: usize,
    pub(super) problem: String,
}

/// The parser and the formatter of a unit.
#[derive(Clone, Copy)]
struct Unit {
    parse: fn(&str) -> Result<u64, UnitError>,
    show: fn(u64) -> String,
}

const TIME: Unit = Unit { parse: parse_duration_ms, show: show_duration_ms };
const SIZE: Unit = Unit { parse: parse_bytes, show: show_bytes };
const COUNT: Unit = Unit { parse: parse_count, show: |number| number.to_string() };

/// A numeric setting and its range.
struct Rule {
    setting: &'static str,
    unit: Unit,
    lowest: u64,
    highest: u64,
}

impl Rule {
    fn new(setting: &'static str, unit: Unit, lowest: u64, highest: u64) -> Rule {
        Rule { setting, unit, lowest, highest }
    }
}

/// Each address and port that the nodes use, and the setting that uses it.
type UsedPorts = BTreeMap<(String, u16), String>;

impl Config {
    /// Whether the text is a configuration file with a `[[node]]`, even if its values are not valid.
    pub(crate) fn lists_nodes(text: &str) -> bool {
        toml::from_str::<File>(text).is_ok_and(|file| !file.node.is_empty())
    }

    /// The value of `secret_file` in the text, even if other settings are not valid.
    pub(crate) fn secret_file_in(text: &str) -> Option<String> {
        let table: toml::Table = toml::from_str(text).ok()?;
        table.get("secret_file")?.as_str().map(String::from)
    }
}

impl ConfigText<'_> {
    /// Validates the parsed file.
    pub(super) fn config(&self, file: File) -> Result<Config, Mistake> {
        let mut trusts_network = false;
        if let Some(trusted) = &file.trusted_network {
            trusts_network = *trusted.get_ref();
            if trusts_network && file.secret_file.is_some() {
                let problem = "trusted_network is for clusters without a secret; delete it or secret_file";
                return Err(self.error(trusted.span(), problem));
            }
        }

        let cluster = match &file.cluster {
            Some(name) => Some(self.name("cluster", name, CLUSTER_NAME_BYTES_MAX)?),
            None => None,
        };
        let secret_file = match &file.secret_file {
            Some(name) => Some(self.resolve_path("secret_file", name)?),
            None => None,
        };

        Ok(Config {
            cluster,
            secret_file,
            secrets: Keyring::default(),
            trusts_network,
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

    /// A mistake in the line at which `span` starts.
    pub(super) fn error(&self, span: Range<usize>, problem: impl Display) -> Mistake {
        Mistake { line: self.line(span), problem: format!("{}{problem}", self.node) }
    }

    /// Formats a one-line error with the file and the line.
    pub(super) fn describe(&self, mistake: &Mistake) -> String {
        format!("{}:{}: {}", self.path.display(), mistake.line, mistake.problem)
    }

    /// The line number at which `span` starts, counted from 1.
    pub(super) fn line(&self, span: Range<usize>) -> usize {
        let before = self.text.as_bytes().get(..span.start).unwrap_or(self.text.as_bytes());
        before.iter().filter(|byte| **byte == b'\n').count() + 1
    }

    /// Resolves a path setting. A relative path starts at the directory of the configuration file.
    fn resolve_path(&self, setting: &str, name: &Spanned<String>) -> Result<PathBuf, Mistake> {
        let path = self.path.with_file_name(name.get_ref());
        if path.exists() {
            return Ok(path);
        }

        if let Some(ShellSyntax { problem, meant }) = ShellSyntax::find(name.get_ref(), true) {
            let advice = match meant {
                Some(meant) => format!("{setting} = '{meant}'"),
                None => String::from("the whole path"),
            };
            return Err(self.error(name.span(), format!("{setting} {problem}; write {advice}")));
        }
        Ok(path)
    }

    /// Validates a numeric setting. Returns `default` if it is not set.
    fn number<T: TryFrom<u64, Error: Debug>>(
        &self,
        rule: Rule,
        scalar: &Option<Spanned<Scalar>>,
        default: T,
    ) -> Result<T, Mistake> {
        match scalar {
            Some(scalar) => self.given_number(rule, scalar),
            None => Ok(default),
        }
    }

    fn given_number<T: TryFrom<u64, Error: Debug>>(
        &self,
        rule: Rule,
        scalar: &Spanned<Scalar>,
    ) -> Result<T, Mistake> {
        let Rule { setting, unit: Unit { parse, show }, lowest, highest } = rule;

        // In many countries "1.000" means a thousand. Only durations may have a fraction without a unit.
        let written = self.text.get(scalar.span()).unwrap_or_default().trim_matches(['"', '\'']);
        let is_grouped =
            written.split_once('.').is_some_and(|(_, rest)| rest.len() == 3 && rest.parse::<u16>().is_ok());
        let allows_fractions = parse("0.001").is_ok();
        if is_grouped && !allows_fractions {
            let digits = written.replace('.', "");
            let problem = format!("{setting} has a point between its digits; write {setting} = {digits}");
            return Err(self.error(scalar.span(), problem));
        }

        let text = &scalar.get_ref().0;
        let parsed = parse(text);
        if let Ok(number) = parsed
            && (lowest..=highest).contains(&number)
        {
            return Ok(T::try_from(number).expect("the maximum fits the type"));
        }

        let problem = match parsed {
            // For a negative number, "out of range" is clearer than "malformed".
            Err(error) if error != UnitError::TooLarge && !is_negative(text) => error.to_string(),
            _ => String::from("is out of range"),
        };
        let problem =
            format!("{setting} {} {problem}; use {} to {}", quoted(text), show(lowest), show(highest));
        Err(self.error(scalar.span(), problem))
    }

    /// Validates the name of a cluster, a node or a token.
    fn name(&self, setting: &str, name: &Spanned<String>, longest: usize) -> Result<String, Mistake> {
        check_name(setting, name.get_ref(), longest).map_err(|problem| self.error(name.span(), problem))?;
        Ok(name.get_ref().clone())
    }

    fn nodes(&self, tables: &[Spanned<Node>]) -> Result<Vec<NodeConfig>, Mistake> {
        if let Some(surplus) = tables.get(NODES_MAX) {
            let count = tables.len();
            let problem = format!("{count} nodes; a cluster has at most {NODES_MAX}, and 3 or 5 work best");
            return Err(self.error(surplus.span(), problem));
        }

        let mut nodes = Vec::new();
        let mut ports = UsedPorts::new();
        for (position, table) in tables.iter().enumerate() {
            let label = match &table.get_ref().identity {
                Some(identity) if check_identity(identity.get_ref()).is_ok() => identity.get_ref().clone(),
                _ => format!("{} in the file", position + 1),
            };
            let source = ConfigText { node: format!("node {label}: "), ..*self };
            let node = source.node(table, &tables[..position], &mut ports)?;
            nodes.push(node);
        }
        Ok(nodes)
    }

    /// Validates one node. `before` holds the earlier tables.
    fn node(
        &self,
        table: &Spanned<Node>,
        before: &[Spanned<Node>],
        ports: &mut UsedPorts,
    ) -> Result<NodeConfig, Mistake> {
        let node = table.get_ref();
        let identity = self.required(table, "identity", &node.identity, "'host1'")?;
        self.check_unique(identity, before)?;
        let identity = identity.get_ref().clone();

        let address = self.required(table, "address", &node.address, "'192.168.1.11'")?;
        let address = parse_address(address.get_ref()).map_err(|problem| {
            self.error(address.span(), format!("address {}{problem}", quoted(address.get_ref())))
        })?;
        let bind_addresses = match &node.bind_address {
            Some(text) => vec![self.bind_address("bind_address", text)?],
            None => default_bind_addresses(&address),
        };
        let user_bind_addresses = match &node.user_bind_address {
            Some(text) => vec![self.bind_address("user_bind_address", text)?],
            None => bind_addresses.clone(),
        };

        let keva_port = self.required(table, "keva_port", &node.keva_port, "8370")?;
        let keva_port = self.port("keva_port", keva_port, &identity, &address, ports)?;
        let user_port = self.required(table, "user_port", &node.user_port, "8380")?;
        let user_port = self.port("user_port", user_port, &identity, &address, ports)?;

        let wait_time = Rule::new("wait_time", TIME, ELECTION_TIMEOUT_MS_MIN, ELECTION_TIMEOUT_MS_MAX);
        Ok(NodeConfig {
            identity,
            address,
            bind_addresses,
            user_bind_addresses,
            keva_port,
            user_port,
            wait_time_ms: self.number(wait_time, &node.wait_time, ELECTION_TIMEOUT_MS_DEFAULT)?,
            may_suspect: node.wait_time.is_none(),
            votes: node.votes.unwrap_or(true),
            leads: node.leads.unwrap_or(true),
        })
    }

    /// A setting that every node must have.
    fn required<'v, T>(
        &self,
        table: &Spanned<Node>,
        setting: &str,
        value: &'v Option<T>,
        example: &str,
    ) -> Result<&'v T, Mistake> {
        let Some(value) = value else {
            let problem = format!("{setting} is missing; add a line such as {setting} = {example}");
            return Err(self.error(table.span(), problem));
        };
        Ok(value)
    }

    /// Validates a port of the node with this identity and address, and records it as used.
    fn port(
        &self,
        setting: &'static str,
        scalar: &Spanned<Scalar>,
        identity: &str,
        address: &str,
        ports: &mut UsedPorts,
    ) -> Result<u16, Mistake> {
        let rule = Rule::new(setting, COUNT, 1, u16::MAX.into());
        let port: u16 = self.given_number(rule, scalar)?;

        let purpose = format!("{setting} of {identity}");
        let earlier_purpose = ports.insert((address.to_owned(), port), purpose);
        if let Some(other) = earlier_purpose {
            let problem = format!("{setting} {port} is already the {other} at {address}; use another port");
            return Err(self.error(scalar.span(), problem));
        }
        Ok(port)
    }

    /// Checks that the identity is valid, and that no earlier node has it.
    fn check_unique(&self, identity: &Spanned<String>, before: &[Spanned<Node>]) -> Result<(), Mistake> {
        let name = self.name("identity", identity, IDENTITY_BYTES_MAX)?;
        let mut others = before.iter().filter_map(|table| table.get_ref().identity.as_ref());
        if let Some(other) = others.find(|other| *other.get_ref() == name) {
            let line = self.line(other.span());
            let problem = format!("line {line} has the same identity; give every node its own");
            return Err(self.error(identity.span(), problem));
        }
        Ok(())
    }

    /// Parses an address to listen on. Host names are refused, because a listening socket would not follow a change of
    /// their address.
    fn bind_address(&self, setting: &str, bind_address: &Spanned<String>) -> Result<IpAddr, Mistake> {
        let text = bind_address.get_ref();
        let ip = if text == "localhost" { "127.0.0.1" } else { text };
        ip.parse().map_err(|_| {
            let advice = "is not an IP address; give one of this host's, or '0.0.0.0' for all";
            self.error(bind_address.span(), format!("{setting} {} {advice}", quoted(text)))
        })
    }

    fn limits(&self, file: &Limits) -> Result<LimitSettings, Mistake> {
        let default = LimitSettings::default();
        let size = Rule::new("max_value_size", SIZE, 1, VALUE_BYTES_MAX as u64);
        let clients = Rule::new("client_connections", COUNT, 1, CLIENT_CONNECTIONS_MAX as u64);
        let request = Rule::new("request_timeout", TIME, REQUEST_TIMEOUT_MS_MIN, REQUEST_TIMEOUT_MS_MAX);
        let idle = Rule::new("idle_timeout", TIME, CLIENT_TIMEOUT_MS_MIN, CLIENT_TIMEOUT_MS_MAX);
        let head = Rule::new("head_timeout", TIME, CLIENT_TIMEOUT_MS_MIN, CLIENT_TIMEOUT_MS_MAX);
        let stall = Rule::new("stall_timeout", TIME, CLIENT_TIMEOUT_MS_MIN, CLIENT_TIMEOUT_MS_MAX);
        let recent_changes =
            Rule::new("history_size", SIZE, RECENT_CHANGES_BYTES_MIN as u64, RECENT_CHANGES_BYTES_MAX as u64);
        let memory = Rule::new("memory_max", SIZE, MEMORY_BYTES_MIN, MEMORY_BYTES_MAX);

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
            recent_changes_bytes: self.number(
                recent_changes,
                &file.history_size,
                default.recent_changes_bytes,
            )?,
            memory_bytes_max: match &file.memory_max {
                Some(scalar) => Some(self.given_number(memory, scalar)?),
                None => None,
            },
        })
    }

    fn storage(&self, file: &Storage) -> Result<StorageSettings, Mistake> {
        let default = StorageSettings::default();
        let segment = Rule::new("segment_size", SIZE, SEGMENT_BYTES_MIN as u64, SEGMENT_BYTES_MAX as u64);
        let log = Rule::new("snapshot_log_size", SIZE, SNAPSHOT_LOG_BYTES_MIN, SNAPSHOT_LOG_BYTES_MAX);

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

    fn certificate_files(&self, access: AccessTable) -> Result<Option<CertificateFiles>, Mistake> {
        match (&access.certificate_file, &access.key_file) {
            (None, None) => Ok(None),
            (Some(certificate), Some(key)) => self.resolve_certificate_files(certificate, key).map(Some),
            (Some(alone), None) | (None, Some(alone)) => {
                let problem = "certificate_file and key_file belong together; set both, or delete this line";
                Err(self.error(alone.span(), problem))
            }
        }
    }

    fn resolve_certificate_files(
        &self,
        certificate: &Spanned<String>,
        key: &Spanned<String>,
    ) -> Result<CertificateFiles, Mistake> {
        if cfg!(not(feature = "tls")) {
            let problem = "this program was built without TLS; delete certificate_file and key_file";
            return Err(self.error(certificate.span(), problem));
        }

        let certificate = self.resolve_path("certificate_file", certificate)?;
        let key = self.resolve_path("key_file", key)?;
        Ok(CertificateFiles { certificate, key })
    }

    fn tokens(&self, tables: Vec<Spanned<TokenTable>>) -> Result<Vec<TokenSettings>, Mistake> {
        let mut tokens: Vec<TokenSettings> = Vec::new();
        for table in tables {
            let span = table.span();
            let TokenTable { name: Some(name), sha256: Some(sha256), read, write } = table.into_inner()
            else {
                let problem = "a [[token]] needs name and sha256; keva token prints the whole table";
                return Err(self.error(span, problem));
            };

            let name_span = name.span();
            let name = self.name("name", &name, IDENTITY_BYTES_MAX)?;
            if name == ROOT || tokens.iter().any(|other| other.name == name) {
                let problem = format!("there is another token {name}; rename this one, or delete the other");
                return Err(self.error(name_span, problem));
            }

            let Some(hash) = TokenHash::parse(sha256.get_ref()) else {
                let problem = "sha256 must be 64 hexadecimal digits; keva token prints the whole table";
                return Err(self.error(sha256.span(), problem));
            };
            if let Some(other) = tokens.iter().find(|other| other.sha256 == hash) {
                let problem = format!("{} has the same token; put all its rights into one table", other.name);
                return Err(self.error(sha256.span(), problem));
            }

            tokens.push(TokenSettings { name, sha256: hash, rights: Rights { read, write } });
        }
        Ok(tokens)
    }

    /// Validates `host_names`, which have no scheme and no port.
    fn host_names(&self, names: &[Spanned<String>]) -> Result<Vec<String>, Mistake> {
        let mut host_names = Vec::new();
        for name in names {
            let checked = check_host_name("host_names", name.get_ref());
            host_names.push(checked.map_err(|problem| self.error(name.span(), problem))?);
        }
        Ok(host_names)
    }
}

/// Validates a name under which clients reach a node, and returns it without a trailing dot.
pub(super) fn check_host_name(setting: &str, text: &str) -> Result<String, String> {
    if parse_address(text).is_err() {
        let advice = "is not a host name; write it without http:// and port";
        return Err(format!("{} in {setting} {advice}", quoted(text)));
    }
    Ok(text.strip_suffix('.').unwrap_or(text).to_owned())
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
    matches!(text.trim().as_bytes(), [b'-', b'0'..=b'9', ..])
}

/// Validates a node's identity.
///
/// # Errors
/// The rule that the identity breaks.
pub(crate) fn check_identity(identity: &str) -> Result<(), String> {
    check_name("identity", identity, IDENTITY_BYTES_MAX)
}

/// Validates a token's name, by the same rule as a node's identity.
pub(crate) fn check_token_name(name: &str) -> Result<(), String> {
    check_name("the token's name", name, IDENTITY_BYTES_MAX)
}

/// Refuses names that could be misread in a log, a header or a shell.
fn check_name(setting: &str, name: &str, longest: usize) -> Result<(), String> {
    if name.is_empty() {
        return Err(format!("{setting} is empty; give it a name"));
    }
    if name.len() > longest {
        return Err(format!("{setting} has {} bytes; shorten it to {longest} at most", name.len()));
    }

    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "._-".contains(character);
    if let Some(character) = name.chars().find(|character| !is_allowed(*character)) {
        let advice = "use letters, digits, dots, dashes and underscores";
        return Err(format!("{setting} {} contains {character:?}; {advice}", quoted(name)));
    }
    Ok(())
}
