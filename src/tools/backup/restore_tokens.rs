//! The tokens of a backup or of a recovered node. They may have been revoked since, so the user is always told which
//! ones become valid again.

use std::io::BufRead;

use jiff::Timestamp;
use serde::Deserialize;

use crate::client::Client;
use crate::client::access::{Limit, NewLimits, NewToken};
use crate::common::config::{ROOT, check_identity};
use crate::tools::backup::snapshot_file::SnapshotFile;
use crate::tools::backup::stopped_node::SavedToken;
use crate::tools::failure::Failure;
use crate::tools::terminal::output::warn;

/// The tokens in the first line of a backup.
#[derive(Deserialize)]
pub(crate) struct SavedTokens {
    #[serde(default)]
    pub(crate) tokens: Vec<SavedToken>,
    /// The tokens with a quota or an end. Reading moves them to `tokens`.
    #[serde(default)]
    limited_tokens: Vec<SavedToken>,
    /// The names of the tokens that are past their end. `tokens` lacks them.
    #[serde(skip)]
    expired: Vec<String>,
}

impl SavedTokens {
    /// Reads the tokens from the first line of a backup. Nothing must have been read from `file` yet.
    pub(crate) fn read(mut file: SnapshotFile<impl BufRead>) -> Result<SavedTokens, String> {
        let mut line = Vec::new();
        file.read_line(&mut line)?;
        let mut saved: SavedTokens = serde_json::from_slice(&line).map_err(|error| error.to_string())?;
        saved.tokens.append(&mut saved.limited_tokens);
        saved.tokens.sort_by(|one, other| one.name.cmp(&other.name));

        for token in &saved.tokens {
            if let Err(problem) = check_identity(&token.name) {
                return Err(format!("it has a token with an invalid name: {problem}"));
            }
        }
        let now = Timestamp::now();
        let expired = saved.tokens.extract_if(.., |token| token.expires.is_some_and(|end| end <= now));
        saved.expired = expired.map(|token| token.name).collect();
        Ok(saved)
    }

    /// Whether a token has a quota or an end.
    pub(crate) fn have_limits(&self) -> bool {
        self.tokens.iter().any(|token| token.quota.is_some() || token.expires.is_some())
    }

    /// Stores the tokens in a running cluster. Root comes last, because storing it may revoke the client's own token.
    ///
    /// A token of the same name is replaced, but keeps a limit that the backup lacks. Other tokens stay.
    pub(crate) fn store(&self, client: &mut Client) -> Result<(), Failure> {
        let (root, others): (Vec<_>, Vec<_>) = self.tokens.iter().partition(|token| token.name == ROOT);
        for saved in others.into_iter().chain(root) {
            let SavedToken { name, sha256, read, write, quota, .. } = saved;
            let limits = NewLimits { quota: quota.map(Limit::Set), ttl_ms: saved.ttl_ms().map(Limit::Set) };
            let token = NewToken { sha256: sha256.clone(), read, write, limits, replaces: true };
            client.call().put_token(name, &token).map_err(|reason| {
                Failure::caused_by(reason.clone(), format!(
                    "the keys were restored, but not the token {name}: {reason}; fix that, then run the same \
                     command with --merge"
                ))
            })?;
        }
        Ok(())
    }

    fn names(&self) -> String {
        let names: Vec<&str> = self.tokens.iter().map(|token| token.name.as_str()).collect();
        names.join(", ")
    }

    fn report_expired(&self) {
        if !self.expired.is_empty() {
            warn(&format!(
                "these tokens of the backup have expired, and are left out: {}",
                self.expired.join(", ")
            ));
        }
    }

    /// Tells the user which tokens a real run would restore.
    pub(crate) fn report_dry_run(&self) {
        self.report_expired();
        if !self.tokens.is_empty() {
            warn(&format!("dry run: would make these tokens valid again as in the backup: {}", self.names()));
        }
    }

    /// Tells the user which tokens are valid again.
    pub(crate) fn report_restored(&self) {
        self.report_expired();
        if !self.tokens.is_empty() {
            warn(&format!(
                "these tokens are valid again as in the backup: {}. If you have removed or replaced one \
                 since, do that again (keva access)",
                self.names()
            ));
        }
    }

    /// Tells the user which tokens a new cluster lacks.
    pub(crate) fn report_not_restored(&self) {
        if !self.tokens.is_empty() {
            warn(&format!(
                "these tokens of the backup were not restored: {}. To make them valid again, run the same \
                 command with --merge --tokens, which also writes the keys again",
                self.names()
            ));
        }

        // Only a stored root token keeps the one from the secret invalid.
        if self.tokens.iter().any(|token| token.name == ROOT) {
            warn(
                "root's token had been replaced, but a new cluster with the same secret accepts the original \
                 root token again. To revoke it, run keva access add root --replace --secret-file \
                 keva.secret",
            );
        }
    }
}

/// Tells the user which tokens are valid after `keva recover`. `names` are the tokens that the node stores, or `None`
/// if they are unreadable.
pub(crate) fn warn_of_recovered_tokens(names: Option<&[String]>) {
    let Some(names) = names else {
        warn(
            "the keys and tokens of this node cannot be read; run keva check for details, or use another \
             node",
        );
        return;
    };

    if !names.is_empty() {
        warn(&format!(
            "these tokens are valid after a recovery, as this node has them: {}. It may have missed the last \
             changes: if you have removed or replaced one, do that again (keva access)",
            names.join(", ")
        ));
    }

    // The node may have missed even the first stored token.
    if !names.iter().any(|name| name == ROOT) {
        warn(
            "this node knows of no replaced root token. If you have run keva access add root --replace, run \
             it again after a recovery, with --secret-file keva.secret",
        );
    }
}
