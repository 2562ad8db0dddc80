//! From a file as written to a [`Config`] in which every rule holds.

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::net::IpAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};

use toml::Spanned;

use super::Config;
use super::access::{AccessSettings, ROOT, Rights, TokenSettings};
use super::address::{parse_address, usual_bind_addresses};
use super::file::{Access, File, Limits, Node, Scalar, Storage, Token};
use super::node::NodeConfig;
use super::path::ShellSyntax;
use super::settings::{CertificateFiles, LimitSettings, StorageSettings};
use super::slips::shown;
use super::units::{UnitError, parse_bytes, parse_duration_ms, show_bytes, show_duration_ms};
use crate::limits::{
    CLIENT_CONNECTIONS_MAX, CLIENT_TIMEOUT_MS_MAX, CLIENT_TIMEOUT_MS_MIN, CLUSTER_NAME_BYTES_MAX,
    ELECTION_TIMEOUT_MS_DEFAULT, ELECTION_TIMEOUT_MS_MAX, ELECTION_TIMEOUT_MS_MIN, HISTORY_BYTES_MAX,
    HISTORY_BYTES_MIN, IDENTITY_BYTES_MAX, MEMORY_BYTES_MAX, MEMORY_BYTES_MIN, NODES_MAX,
    REQUEST_TIMEOUT_MS_MAX, REQUEST_TIMEOUT_MS_MIN, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN, SEGMENT_BYTES_UNIT,
    SNAPSHOT_LOG_BYTES_MAX, SNAPSHOT_LOG_BYTES_MIN, VALUE_BYTES_MAX,
};
use crate::secrets::{Keyring, TokenHash};

/// A file's text and its name.
pub(super) struct Source<'a> {
    pub(super) text: &'a str,
    pub(super) path: &'a Path,
    /// How messages begin that are about the `[[node]]` table being checked.
    pub(super) node: String,
}

/// How a setting's text becomes a number, and the other way round.
type Unit = (fn(&str) -> Result<u64, UnitError>, fn(u64) -> String);
const TIME: Unit = (parse_duration_ms, show_duration_ms);
const SIZE: Unit = (parse_bytes, show_bytes);
const COUNT: Unit = (parse_count, |number| number.to_string());

/// A numeric setting: its name, how it is written, and the lowest and the highest number that are allowed.
struct Rule(&'static str, Unit, u64, u64);

impl Config {
    /// The configuration in `text`. Errors name `path` as its file.
    ///
    /// # Errors
    /// When it is no TOML or breaks a rule.
    pub fn parse(text: &str, path: &Path) -> Result<Config, String> {
        let source = Source { text, path, node: String::new() };
        source.config(toml::from_str(text).map_err(|error| source.parse_error(&error))?)
    }
}

impl Source<'_> {
    /// What the file says, if it breaks no rule.
    pub(super) fn config(&self, file: File) -> Result<Config, String> {
        let trusted = file.trusted_network.filter(|trusted| *trusted.get_ref());
        if let Some(trusted) = trusted.as_ref().filter(|_| file.secret_file.is_some()) {
            let problem =
                "trusted_network is for clusters without a secret; delete this line, or secret_file";
            return Err(self.error(trusted.span(), problem));
        }
        Ok(Config {
            cluster: self.cluster_name(file.cluster)?,
            secret_file: file.secret_file.map(|name| self.beside("secret_file", &name)).transpose()?,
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

    /// What is wrong with what begins at `span`, on one line.
    pub(super) fn error(&self, span: Range<usize>, problem: impl Display) -> String {
        format!("{}:{}: {}{problem}", self.path.display(), self.line(span), self.node)
    }

    /// The line, from 1, where `span` starts.
    pub(super) fn line(&self, span: Range<usize>) -> usize {
        let before = self.text.as_bytes().get(..span.start).unwrap_or(self.text.as_bytes());
        before.iter().filter(|byte| **byte == b'\n').count() + 1
    }

    /// A file that is named in this one, and beside it unless it says another place.
    fn beside(&self, setting: &str, name: &Spanned<String>) -> Result<PathBuf, String> {
        let path = self.path.with_file_name(name.get_ref());
        let text = name.get_ref();
        let syntax = ShellSyntax::in_quotes(text).or_else(|| ShellSyntax::in_path(Path::new(text)));
        let Some(ShellSyntax { problem, meant }) = syntax.filter(|_| !path.exists()) else { return Ok(path) };
        let advice = meant.map_or("the whole path".to_owned(), |meant| format!("{setting} = '{meant}'"));
        Err(self.error(name.span(), format!("{setting} {problem}; write {advice}")))
    }

    /// The number that a setting has, or `default` when the file does not say.
    fn number<T: TryFrom<u64, Error: Debug>>(
        &self,
        Rule(setting, (parse, show), lowest, highest): Rule,
        scalar: &Option<Spanned<Scalar>>,
        default: T,
    ) -> Result<T, String> {
        let Some(scalar) = scalar else { return Ok(default) };
        let text = &scalar.get_ref().0;
        // In many countries that is a thousand. Only times have fractions without a unit.
        let written = self.text.get(scalar.span()).unwrap_or_default().trim_matches(['"', '\'']);
        let is_grouped =
            written.split_once('.').is_some_and(|(_, rest)| rest.len() == 3 && rest.parse::<u16>().is_ok());
        if is_grouped && parse("0.001").is_err() {
            let advice = format!("write {setting} = {}", written.replace('.', ""));
            return Err(
                self.error(scalar.span(), format!("{setting} has a point between its digits; {advice}"))
            );
        }
        let problem = match parse(text) {
            Ok(number) if (lowest..=highest).contains(&number) => {
                return Ok(T::try_from(number).expect("the highest number is one of these"));
            }
            // A minus sign is no unit, but the range says more than "malformed".
            Err(error) if error != UnitError::TooLarge && !is_negative(text) => error.to_string(),
            _ => String::from("is out of range"),
        };
        let problem =
            format!("{setting} {} {problem}; use {} to {}", shown(text), show(lowest), show(highest));
        Err(self.error(scalar.span(), problem))
    }

    fn cluster_name(&self, name: Option<Spanned<String>>) -> Result<Option<String>, String> {
        let Some(name) = name else { return Ok(None) };
        check_name("cluster", name.get_ref(), CLUSTER_NAME_BYTES_MAX)
            .map_err(|problem| self.error(name.span(), problem))?;
        Ok(Some(name.into_inner()))
    }

    fn nodes(&self, tables: &[Spanned<Node>]) -> Result<Vec<NodeConfig>, String> {
        if let Some(surplus) = tables.get(NODES_MAX) {
            let count = tables.len();
            let problem = format!("{count} nodes; a cluster has at most {NODES_MAX}, and 3 or 5 serve best");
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

    /// `ports` are those of each address that the nodes `before` this one have taken, with what they are.
    fn node(
        &self,
        table: &Spanned<Node>,
        before: &[Spanned<Node>],
        ports: &mut BTreeMap<(String, u16), String>,
    ) -> Result<NodeConfig, String> {
        let node = table.get_ref();
        let missing = |setting, example| {
            let problem = format!("{setting} is missing; add a line such as {setting} = {example}");
            self.error(table.span(), problem)
        };
        let identity = node.identity.as_ref().ok_or_else(|| missing("identity", "'host1'"))?;
        self.check_unique(identity, before)?;
        let address = node.address.as_ref().ok_or_else(|| missing("address", "'192.168.1.11'"))?;
        let address = parse_address(address.get_ref()).map_err(|problem| {
            self.error(address.span(), format!("address {}{problem}", shown(address.get_ref())))
        })?;
        let mut port = |setting, scalar: &Option<Spanned<Scalar>>, example| {
            let place = scalar.as_ref().ok_or_else(|| missing(setting, example))?.span();
            let port = self.number(Rule(setting, COUNT, 1, u16::MAX.into()), scalar, 0)?;
            let own = format!("{setting} of {}", identity.get_ref());
            ports.insert((address.clone(), port), own).map_or(Ok(port), |other| {
                let problem =
                    format!("{setting} {port} is already the {other} at {address}; use another port");
                Err(self.error(place, problem))
            })
        };
        let bind_addresses = self
            .bind_addresses("bind_address", node.bind_address.as_ref(), || usual_bind_addresses(&address))?;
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

    /// A node has a name that none of those before it has.
    fn check_unique(&self, identity: &Spanned<String>, before: &[Spanned<Node>]) -> Result<(), String> {
        let name = identity.get_ref();
        check_identity(name).map_err(|problem| self.error(identity.span(), problem))?;
        let mut others = before.iter().filter_map(|table| table.get_ref().identity.as_ref());
        let Some(other) = others.find(|other| other.get_ref() == name) else { return Ok(()) };
        let line = self.line(other.span());
        let problem = format!("line {line} has the same identity; give every node its own");
        Err(self.error(identity.span(), problem))
    }

    /// A host name is refused: it may change its meaning, and a listening socket would not follow.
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
            self.error(bind_address.span(), format!("{setting} {} {advice}", shown(text)))
        })
    }

    fn limits(&self, file: &Limits) -> Result<LimitSettings, String> {
        let default = LimitSettings::default();
        let size = Rule("max_value_size", SIZE, 1, VALUE_BYTES_MAX as u64);
        let connections = Rule("client_connections", COUNT, 1, CLIENT_CONNECTIONS_MAX as u64);
        let request_time = Rule("request_timeout", TIME, REQUEST_TIMEOUT_MS_MIN, REQUEST_TIMEOUT_MS_MAX);
        let [idle, head, stall] = ["idle_timeout", "head_timeout", "stall_timeout"]
            .map(|setting| Rule(setting, TIME, CLIENT_TIMEOUT_MS_MIN, CLIENT_TIMEOUT_MS_MAX));
        let history = Rule("history_size", SIZE, HISTORY_BYTES_MIN as u64, HISTORY_BYTES_MAX as u64);
        let memory = Rule("memory_max", SIZE, MEMORY_BYTES_MIN, MEMORY_BYTES_MAX);
        Ok(LimitSettings {
            value_bytes_max: self.number(size, &file.max_value_size, default.value_bytes_max)?,
            client_connections_max: self.number(
                connections,
                &file.client_connections,
                default.client_connections_max,
            )?,
            request_timeout_ms: self.number(
                request_time,
                &file.request_timeout,
                default.request_timeout_ms,
            )?,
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
            let text = shown(&size.get_ref().0);
            let problem = format!("segment_size {text} is out of range; use a multiple of {unit}");
            return Err(self.error(size.span(), problem));
        }
        let snapshot_log_bytes = self.number(log, &file.snapshot_log_size, default.snapshot_log_bytes)?;
        Ok(StorageSettings { segment_bytes, snapshot_log_bytes })
    }

    fn certificate_files(&self, access: Access) -> Result<Option<CertificateFiles>, String> {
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
        let certificate = self.beside("certificate_file", &certificate)?;
        Ok(Some(CertificateFiles { certificate, key: self.beside("key_file", &key)? }))
    }

    fn tokens(&self, tables: Vec<Spanned<Token>>) -> Result<Vec<TokenSettings>, String> {
        let mut tokens: Vec<TokenSettings> = Vec::new();
        for table in tables {
            let span = table.span();
            let Token { name: Some(name), sha256: Some(sha256), read, write } = table.into_inner() else {
                let problem = "a [[token]] needs name and sha256; keva token makes the whole table";
                return Err(self.error(span, problem));
            };
            check_name("name", name.get_ref(), IDENTITY_BYTES_MAX)
                .map_err(|problem| self.error(name.span(), problem))?;
            let is_taken = |other: &TokenSettings| other.name == *name.get_ref();
            if name.get_ref() == ROOT || tokens.iter().any(is_taken) {
                let problem = format!(
                    "there is another token {}; give this one a name of its own, or delete the other's table",
                    name.get_ref()
                );
                return Err(self.error(name.span(), problem));
            }
            let hash = TokenHash::parse(sha256.get_ref()).ok_or_else(|| {
                let problem = "sha256 is not the hash of a token, 64 hexadecimal digits; keva token makes the whole table";
                self.error(sha256.span(), problem)
            })?;
            if let Some(other) = tokens.iter().find(|other| other.sha256 == hash) {
                let problem = format!("{} has the same token; put all its rights into one table", other.name);
                return Err(self.error(sha256.span(), problem));
            }
            tokens.push(TokenSettings {
                name: name.into_inner(),
                sha256: hash,
                rights: Rights { read, write },
            });
        }
        Ok(tokens)
    }

    /// As browsers know them: without port and scheme.
    fn host_names(&self, names: &[Spanned<String>]) -> Result<Vec<String>, String> {
        let check = |name: &Spanned<String>| {
            let text = name.get_ref();
            if parse_address(text).is_ok() {
                return Ok(text.strip_suffix('.').unwrap_or(text).to_owned());
            }
            let advice = "is no host name; write it as in a browser's address, without http:// and port";
            Err(self.error(name.span(), format!("{} in host_names {advice}", shown(text))))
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

/// Checks the name of a node.
///
/// # Errors
/// With the rule that it breaks.
pub fn check_identity(identity: &str) -> Result<(), String> {
    check_name("identity", identity, IDENTITY_BYTES_MAX)
}

/// Refuses what could be misread in a log, a header or a shell.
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
        Err(format!("{setting} {} contains {character:?}; {advice}", shown(name)))
    })
}
