//! The one way in which a command refuses a suspected mistake, and the option that overrules it.

use std::fmt::Display;

use clap::Args;

use crate::tools::failure::Failure;

// The option `--force`. This is no doc comment, because clap could use it as the description of a command.
#[derive(Args, Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Force {
    /// Go on even if keva suspects a mistake
    #[arg(long)]
    force: bool,
}

impl Force {
    /// Whether the user has given `--force`. A command then skips the reads that only look for mistakes.
    pub(crate) fn is_given(self) -> bool {
        self.force
    }

    /// Refuses if there is a suspicion, unless `--force` is given. Each suspicion says what the command would do, and
    /// then what the user probably means.
    ///
    /// Pass all suspicions of a command in one call. Otherwise `--force` overrules some that the user has never seen.
    pub(crate) fn refuse(self, suspicions: impl IntoIterator<Item = String>) -> Result<(), Failure> {
        let suspicions: Vec<String> = suspicions.into_iter().collect();
        if self.force || suspicions.is_empty() {
            return Ok(());
        }
        Err(refusal(suspicions.join("\nkeva: "), "--force"))
    }
}

/// The refusal of a suspected mistake that `option` overrules, such as `--include-secrets`.
pub(crate) fn refusal(suspicion: impl Display, option: &str) -> Failure {
    Failure::usage(format!("{suspicion} (nothing was changed; to go on anyway, add {option})"))
}
