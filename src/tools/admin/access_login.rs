//! Finds the credentials with which `keva access` manages tokens, and reads the cluster's tokens with them.

use std::env;
use std::path::Path;

use crate::client::access::{KnownToken, TokenList};
use crate::client::transport::endpoint::Endpoint;
use crate::client::{Client, Refusal};
use crate::common::config::Config;
use crate::common::secrets::{AccessFile, AccessNotes, DefaultScheme, Keyring, Pin, Token, certified_names};
use crate::tools::admin::token::ClusterFiles;
use crate::tools::failure::Failure;
use crate::tools::founding::read_after_founding;
use crate::tools::options::ClientOptions;

/// A client whose token the nodes accept.
pub(super) struct Session {
    pub(super) client: Client,
    /// The cluster's tokens.
    pub(super) tokens: Vec<KnownToken>,
    /// The list of tokens as the node has sent it, for `--json`.
    pub(super) json: Vec<u8>,
}

/// What identifies the administrator to the nodes, and the nodes to the administrator.
#[derive(Default)]
pub(super) struct Credentials {
    /// The tokens to try, in this order.
    pub(super) tokens: Vec<Token>,
    /// The pinned TLS keys that verify the nodes. New access files get these pins, too.
    pub(super) pins: Vec<Pin>,
    /// The addresses of the nodes, and the cluster's CA. New access files get the CA from here.
    pub(super) notes: AccessNotes,
    pub(super) secrets: Keyring,
    /// The scheme, HTTP or HTTPS, that new access files tell curl to use. It is known only after a node has answered.
    pub(super) scheme: DefaultScheme,
    /// The names in the `certificate_file` of keva.toml, which verify the node on this host.
    local_names: Vec<String>,
}

impl Credentials {
    /// Reads the credentials from the cluster's secret, or else from an access file. An access file on the command line
    /// wins over a secret that only an environment variable names, because the variable may be set for other commands.
    pub(super) fn find(cluster: &ClusterFiles, options: &ClientOptions) -> Result<Credentials, Failure> {
        let has_file_option = is_option(options.access_file.as_deref(), "KEVA_ACCESS_FILE");
        let has_secret_option = is_option(cluster.secret_file.as_deref(), "KEVA_SECRET_FILE")
            || is_option(cluster.config_file.as_deref(), "KEVA_CONFIG_FILE");
        if has_secret_option || !has_file_option {
            let config = cluster.read()?;
            if !config.secrets.is_empty() {
                let credentials = Credentials::of_secrets(config, options);
                credentials.refuse_exposed_endpoints(options)?;
                return Ok(credentials);
            }
        }

        match options.read_access_file()? {
            Some(AccessFile { token, pins, notes }) => {
                Ok(Credentials { tokens: vec![token], pins, notes, ..Credentials::default() })
            }
            None => Ok(Credentials::default()),
        }
    }

    fn of_secrets(config: Config, options: &ClientOptions) -> Credentials {
        // During a rotation, the nodes may know only one of the secrets.
        let tokens: Vec<Token> = config.secrets.iter().map(Token::of_secret).collect();

        // An access file still names the nodes. It may be missing: this command may be about to create it.
        // It may also be that of another cluster, which must not get the secret's token.
        let own_pins = config.secrets.pins();
        let mut notes = AccessNotes::default();
        if let Some(path) = &options.access_file
            && path.is_file()
            && let Ok(file) = AccessFile::read(path)
            && file.pins.iter().any(|pin| own_pins.contains(pin))
        {
            notes = file.notes;
        }
        notes.authorities = config.secrets.authorities();

        let files = config.access.certificate_files.as_ref();
        let local_names = files.and_then(|files| certified_names(&files.certificate)).unwrap_or_default();
        let pins = config.trust().pins();
        Credentials { tokens, pins, notes, secrets: config.secrets, local_names, ..Credentials::default() }
    }

    /// Finds a token that the nodes accept.
    pub(super) fn log_in(&self, options: &ClientOptions) -> Result<Session, Failure> {
        let mut untried = self.tokens.iter();
        loop {
            let mut client = self.client(options, untried.next())?.accepting_any_cluster();
            match read_after_founding(&mut client, |mut call| call.tokens()) {
                Ok(TokenList { tokens, json }) => return Ok(Session { client, tokens, json }),
                Err(error) if error.is_refused(Refusal::Unauthorized) && untried.len() > 0 => {}
                Err(error) if error.is_denied() && self.tokens.is_empty() => {
                    let advice = "add --secret-file keva.secret, or --access-file root.access";
                    return Err(Failure::caused_by(
                        error,
                        format!("only an administrator may manage tokens; {advice}"),
                    ));
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn client(&self, options: &ClientOptions, token: Option<&Token>) -> Result<Client, Failure> {
        let Some(token) = token else { return options.client_with(None) };
        let file = AccessFile { token: token.clone(), pins: self.pins.clone(), notes: self.notes.clone() };
        let mut client = options.client_with(Some(file))?;
        client.accept_local_names(&self.local_names);
        Ok(client)
    }

    /// Fails if an endpoint would get the token unencrypted over the network. Unlike other tokens, the one that is
    /// derived from the cluster's secret cannot be replaced after it has leaked.
    fn refuse_exposed_endpoints(&self, options: &ClientOptions) -> Result<(), Failure> {
        let endpoints = if options.endpoint.is_empty() { &self.notes.addresses() } else { &options.endpoint };
        for endpoint in endpoints {
            if let Ok(parsed) = Endpoint::parse(endpoint, None)
                && parsed.is_exposed()
            {
                return Err(Failure::usage(format!(
                    "{endpoint} would get the secret's token unencrypted; omit http://, or use --access-file \
                     root.access"
                )));
            }
        }
        Ok(())
    }
}

/// Whether a path was given on the command line, and not by its environment variable.
fn is_option(path: Option<&Path>, variable: &str) -> bool {
    let Some(path) = path else { return false };
    env::var_os(variable).is_none_or(|value| value != path.as_os_str())
}
