//! A node's configuration: flags, environment variables and keva.toml, validated before anything starts.
//!
//! There are three steps. `clap` parses the command line into [`NodeArguments`]. `serde` parses the file into
//! the tables of the module `file`. Validation turns both into a [`Config`], which its users need not check
//! again. Each error is one line that says where the problem is and what to do.

mod access;
pub(crate) mod address;
pub mod check;
mod clients;
mod config_file;
mod file;
mod node;
mod path;
pub(crate) mod settings;
mod suggestions;
pub mod units;

use std::path::{Path, PathBuf};

use clap::Args;

pub(crate) use self::access::pattern_hint;
pub use self::access::{AccessSettings, ROOT, Rights, TokenSettings};
pub(crate) use self::address::parse_address;
use self::check::check_host_name;
pub(crate) use self::check::check_identity;
pub(crate) use self::clients::{Trust, member_address, nodes_for_clients, put_names_first};
pub use self::node::{NodeConfig, host_and_port, parse_host_and_port};
pub(crate) use self::path::ShellSyntax;
#[cfg(feature = "tls")]
pub(crate) use self::settings::CertificateFiles;
pub use self::settings::{LimitSettings, StorageSettings};
use self::suggestions::{nearest, quoted};
use crate::common::limits::{KEVA_PORT_DEFAULT, NODES_MAX, USER_PORT_DEFAULT};
use crate::common::secrets::{Keyring, is_public};

/// The identity of a single node without a configuration file, whatever the host name. It matches the first
/// node of the sample file. The node is renamed when it later starts with a configuration or with `--join`.
pub(crate) const IDENTITY_DEFAULT: &str = "host1";
/// The default data directory.
pub(crate) const WORKING_DIRECTORY_DEFAULT: &str = "./keva-data";
/// If this file exists but no configuration file is named, the node logs a hint. It never reads the file.
const CONFIG_FILE_USUAL: &str = "keva.toml";

/// A node's command-line options and their environment variables.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub struct NodeArguments {
    /// The cluster's configuration file; every node can use the same one
    #[arg(long, value_name = "FILE", env = "KEVA_CONFIG_FILE", hide_env_values = true)]
    pub config_file: Option<PathBuf>,

    /// This node's identity [default: the one stored in the working directory, else the host name; host1 for
    /// a single node]
    #[arg(long, value_name = "IDENTITY", env = "KEVA_NODE_IDENTITY", hide_env_values = true)]
    pub node_identity: Option<String>,

    /// Join the cluster of these hosts; two or more new hosts that all have this list, with themselves in it,
    /// create one (for a single host, see keva init)
    #[arg(long, value_name = "HOST[:KEVA_PORT],...", value_delimiter = ',')]
    #[arg(env = "KEVA_JOIN", hide_env_values = true)]
    pub join: Vec<String>,

    /// The secret file that all nodes share [default: secret_file in the configuration file]
    #[arg(long, value_name = "FILE", env = "KEVA_SECRET_FILE", hide_env_values = true)]
    pub secret_file: Option<PathBuf>,

    /// More names under which clients reach this node, in addition to host_names in the configuration file
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    #[arg(env = "KEVA_HOST_NAMES", hide_env_values = true)]
    pub host_names: Vec<String>,

    /// This node's data directory; it is created if missing, and nodes cannot share it
    #[arg(long, value_name = "DIRECTORY", default_value = WORKING_DIRECTORY_DEFAULT)]
    #[arg(env = "KEVA_WORKING_DIRECTORY", hide_env_values = true)]
    pub working_directory: PathBuf,

    /// Log level: off, error, warn, info or debug; set it for one module as in info,raft=debug
    #[arg(long, value_name = "LEVEL", env = "KEVA_LOG", hide_env_values = true, default_value = "info")]
    pub log_level: String,
}

/// Everything that one node needs to start.
#[derive(Clone, PartialEq, Debug)]
pub struct Settings {
    /// This node.
    pub node: NodeConfig,
    /// The cluster's configuration, with this node's limits.
    pub config: Config,
    /// The data directory. Storage creates it if it is missing.
    pub working_directory: PathBuf,
    /// Warnings about likely mistakes, for the log.
    pub hints: Vec<String>,
}

/// A validated configuration: the content of keva.toml, or the defaults.
#[derive(Clone, PartialEq, Debug)]
pub struct Config {
    /// The cluster's name. Nodes with a different name are refused.
    pub cluster: Option<String>,
    /// The file with the cluster's secret.
    pub secret_file: Option<PathBuf>,
    /// The secrets in that file.
    pub secrets: Keyring,
    /// Nodes may start without a secret even if other hosts can reach them.
    pub trusts_network: bool,
    /// All nodes in file order: at most `NODES_MAX`, with distinct identities and ports. With `--join`, only
    /// this node.
    pub nodes: Vec<NodeConfig>,
    /// The hosts and `keva_port`s from `--join`. They found a cluster if all of them are new.
    pub contacts: Vec<(String, u16)>,
    /// Limits for clients.
    pub limits: LimitSettings,
    /// Settings of the log.
    pub storage: StorageSettings,
    /// Access control.
    pub access: AccessSettings,
}

impl Settings {
    /// Builds the settings from the command line, the environment and the configuration file. `owner` is the
    /// identity stored in the working directory. It takes precedence over the host name, which may have
    /// changed.
    ///
    /// # Errors
    /// The file has no node with this identity, or the settings are invalid or unsafe.
    pub fn from_file(
        arguments: &NodeArguments,
        file: &Config,
        owner: Option<String>,
    ) -> Result<Settings, String> {
        let identity = arguments.node_identity.clone().or_else(|| owner.clone());

        let (mut config, node) = if !arguments.join.is_empty() {
            to_join(arguments, file, identity)?
        } else if let Some(path) = &arguments.config_file {
            let config = file.clone().with_secret(arguments.secret_file.as_deref())?;
            let node = config.founder(identity.as_deref());
            let node = node.map_err(|problem| format!("{}: {problem}", path.display()))?;
            (config, node)
        } else {
            single_node(arguments, owner.as_deref())?
        };

        for name in arguments.host_names.iter().map(|name| name.trim()) {
            // A list such as "keva.lan,$MORE" has an empty item if the variable is not set.
            if !name.is_empty() {
                config.access.host_names.push(check_host_name("--host-names (or KEVA_HOST_NAMES)", name)?);
            }
        }

        let mut hints = Vec::new();
        if !arguments.join.is_empty() {
            let lacks_table = !config.nodes.is_empty() && !config.nodes.contains(&node);
            if lacks_table {
                hints.push(format!(
                    "the configuration file has no [[node]] table for {}: it listens on all addresses, on \
                     the default ports",
                    quoted(&node.identity)
                ));
            }
            config.nodes = vec![node.clone()];
        }
        hints.extend(config.hints());

        let is_alone = arguments.config_file.is_none() && arguments.join.is_empty();
        if is_alone && Path::new(CONFIG_FILE_USUAL).exists() {
            hints.push("./keva.toml is not used: give --config-file keva.toml to use it".into());
        }
        Ok(Settings { node, config, working_directory: arguments.working_directory.clone(), hints })
    }
}

/// The configuration of a node that is started with neither a configuration file nor `--join`.
fn single_node(arguments: &NodeArguments, owner: Option<&str>) -> Result<(Config, NodeConfig), String> {
    if let Some(identity) = &arguments.node_identity {
        return Err(format!(
            "the node {} needs a cluster: add --config-file (or KEVA_CONFIG_FILE), or --join (or KEVA_JOIN); \
             or omit --node-identity (or KEVA_NODE_IDENTITY) to run a single node",
            quoted(identity)
        ));
    }

    let config = Config::one_node(owner.unwrap_or(IDENTITY_DEFAULT))?;
    let config = config.with_secret(arguments.secret_file.as_deref())?;
    let node = config.nodes[0].clone();
    Ok((config, node))
}

/// The configuration of a node that is started with `--join`. An optional file supplies the other settings.
fn to_join(
    arguments: &NodeArguments,
    file: &Config,
    identity: Option<String>,
) -> Result<(Config, NodeConfig), String> {
    let mut config = file.clone().with_secret(arguments.secret_file.as_deref())?;
    let identity = identity.unwrap_or_else(host_name);
    check_identity(&identity).map_err(|problem| format!("{problem} (--node-identity)"))?;
    let node = match config.nodes.iter().find(|node| node.identity == identity) {
        Some(node) => node.clone(),
        None => NodeConfig::anywhere(&identity),
    };

    for text in &arguments.join {
        let Some(contact) = parse_host_and_port(text.trim(), KEVA_PORT_DEFAULT) else {
            let advice = "is not a valid address; write host or host:port, with commas between them";
            return Err(format!("--join: {} {advice}", quoted(text)));
        };
        config.contacts.push(contact);
    }
    let count = config.contacts.len();
    if count > NODES_MAX {
        return Err(format!("--join: {count} nodes; a cluster has at most {NODES_MAX}"));
    }

    if arguments.config_file.is_none() && config.secrets.is_empty() {
        let problem = "--join needs the cluster's secret: add --secret-file keva.secret; for a new cluster, \
                       create it once with keva secret keva.secret (to run without one, see trusted_network \
                       in keva help security)";
        return Err(problem.into());
    }
    config.refuse_unsafe(&node)?;
    Ok((config, node))
}

impl Config {
    /// Reads the configuration (or uses the defaults) and the secret. `secret_file` overrides the file's
    /// setting.
    ///
    /// # Errors
    /// A file is unreadable or invalid.
    pub fn from_files(config_file: Option<&Path>, secret_file: Option<&Path>) -> Result<Config, String> {
        Config::read(config_file)?.with_secret(secret_file)
    }

    fn with_secret(mut self, secret_file: Option<&Path>) -> Result<Config, String> {
        if let Some(path) = secret_file {
            if self.trusts_network {
                let problem = "trusted_network is for clusters without a secret; delete it in keva.toml, or \
                               omit --secret-file";
                return Err(problem.into());
            }
            self.secret_file = Some(path.to_owned());
        }
        if let Some(path) = &self.secret_file {
            self.secrets = Keyring::read(path)?;
        }
        Ok(self)
    }

    /// Finds the node with this identity, or with the host name, and checks that it can bootstrap the
    /// cluster.
    fn founder(&self, identity: Option<&str>) -> Result<NodeConfig, String> {
        if self.nodes.is_empty() {
            let advice = "add a [[node]] table with identity, address, keva_port and user_port for each node";
            return Err(format!("no nodes; {advice}"));
        }

        let node = match identity {
            Some(identity) => self.find_node(identity, "")?,
            None => self.find_node(&host_name(), " (the name of this host)")?,
        };
        if !self.nodes.iter().any(|node| node.votes) {
            return Err(
                "no node votes, so the cluster cannot start; delete votes = false, or add --join".into()
            );
        }

        self.refuse_unsafe(node)?;
        Ok(node.clone())
    }

    /// The node with this identity. In an error, `origin` follows the identity and says where it came from.
    fn find_node(&self, identity: &str, origin: &str) -> Result<&NodeConfig, String> {
        if let Some(node) = self.nodes.iter().find(|node| node.identity == identity) {
            return Ok(node);
        }

        let known: Vec<&str> = self.nodes.iter().map(|node| node.identity.as_str()).collect();
        let suggestion = match nearest(identity, &known) {
            Some(name) => format!(", did you mean {name}?"),
            None => String::new(),
        };
        Err(format!(
            "there is no node {}{origin}{suggestion}; choose one of {} with --node-identity (or \
             KEVA_NODE_IDENTITY), or add a [[node]] table for it",
            quoted(identity),
            known.join(", ")
        ))
    }

    /// Whether the nodes require clients to authenticate. The address on which a node listens does not matter: every
    /// user of a host, and every client of a proxy there, reaches its loopback address.
    #[must_use]
    pub fn checks_tokens(&self) -> bool {
        let has_rules = !self.access.tokens.is_empty() || self.access.anonymous.is_some();
        has_rules || !self.secrets.is_empty()
    }

    /// Whether all nodes of a new cluster are processes of this host.
    pub(crate) fn is_one_host(&self) -> bool {
        self.contacts.is_empty() && self.nodes.iter().all(NodeConfig::is_loopback)
    }

    /// How clients verify the nodes.
    #[must_use]
    pub(crate) fn trust(&self) -> Trust {
        Trust {
            secrets: self.secrets.clone(),
            has_own_certificate: self.access.certificate_files.is_some(),
            offers_tls: self.offers_tls(),
        }
    }

    /// Whether clients can use `https://`.
    fn offers_tls(&self) -> bool {
        let has_key = !self.secrets.is_empty() || self.access.certificate_files.is_some();
        cfg!(feature = "tls") && has_key
    }

    /// Refuses unsafe setups. A node that other hosts can reach, or that requires tokens, needs a secret or
    /// `trusted_network`. Tokens from other hosts need TLS or `plain_http`.
    fn refuse_unsafe(&self, node: &NodeConfig) -> Result<(), String> {
        let identity = &node.identity;
        let is_unprotected = self.secrets.is_empty() && !self.trusts_network;
        if is_unprotected && let Some(address) = node.open_address() {
            return Err(format!(
                "node {identity} listens on {address} without a secret, so any host that reaches it could \
                 change all data; run keva secret keva.secret, copy that file to every node, and write \
                 secret_file = 'keva.secret' at the top of the configuration file, or add --secret-file \
                 keva.secret; or write trusted_network = true in that file"
            ));
        }
        if self.checks_tokens() && is_unprotected {
            return Err(format!(
                "node {identity} asks for tokens, but any user of this host could join the cluster at its \
                 keva_port and get all rights; run keva secret keva.secret, and write secret_file = \
                 'keva.secret' at the top of the configuration file"
            ));
        }

        let lacks_tls = !self.access.allows_plain_http && !self.offers_tls();
        let takes_remote_tokens = self.checks_tokens() && node.is_open_to_clients();
        if takes_remote_tokens && lacks_tls {
            let reason = if cfg!(feature = "tls") {
                "there is neither a secret nor a certificate for TLS"
            } else {
                "this program was built without TLS"
            };
            return Err(format!(
                "other hosts reach user_port of node {identity}, and {reason}; write plain_http = \
                 true below [access], or user_bind_address = '127.0.0.1' below the node's [[node]]"
            ));
        }
        Ok(())
    }

    /// All known names of the nodes: identities, addresses, this host's name, and the hosts from `--join`.
    #[must_use]
    pub(crate) fn node_names(&self) -> Vec<String> {
        let mut names = Vec::new();
        for node in &self.nodes {
            names.push(node.identity.clone());
            names.push(node.address.clone());
        }
        names.push(host_name());
        for (host, _) in &self.contacts {
            names.push(host.clone());
        }
        names
    }

    /// A single-node cluster that only this host can reach.
    ///
    /// # Errors
    /// The identity is invalid.
    pub fn one_node(identity: &str) -> Result<Config, String> {
        let ports = format!("keva_port = {KEVA_PORT_DEFAULT}\nuser_port = {USER_PORT_DEFAULT}");
        let text = format!("[[node]]\nidentity = '{identity}'\naddress = '127.0.0.1'\n{ports}");
        Config::parse(&text, Path::new("one node"))
    }

    /// Warnings about settings that are valid but probably mistakes.
    fn hints(&self) -> Vec<String> {
        let mut hints = Vec::new();
        if let Some(file) = &self.secret_file
            && is_public(file).unwrap_or(false)
        {
            let file = file.display();
            hints.push(format!("{file} can be read by every user of this host; chmod o= {file}"));
        }

        for token in &self.access.tokens {
            let owner = format!("token {}", token.name);
            hints.extend(pattern_hints(&owner, &token.rights));
        }
        if let Some(rights) = &self.access.anonymous {
            hints.extend(pattern_hints("[anonymous]", rights));
        }

        let local = self.nodes.iter().filter(|node| node.is_loopback());
        let local: Vec<&str> = local.map(|node| node.identity.as_str()).collect();
        let is_mixed = !local.is_empty() && local.len() < self.nodes.len();
        if is_mixed {
            hints.push(format!(
                "{} has a loopback address, which other hosts cannot reach; give every node an address that \
                 all the others can reach, unless you use a tunnel",
                local.join(", ")
            ));
        }
        hints
    }
}

/// A hint for each prefix of these rights that looks like a pattern. `owner` names the table of the rights.
fn pattern_hints(owner: &str, rights: &Rights) -> Vec<String> {
    let mut hints = Vec::new();
    for prefix in rights.read.iter().chain(&rights.write) {
        if let Some(hint) = pattern_hint(prefix) {
            hints.push(format!("{owner}: {hint}"));
        }
    }
    hints
}

/// This host's name.
#[must_use]
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}
