//! `keva service pause` and `keva service resume`. A pause is one key, which only the verdict reads.

use std::time::Duration;

use clap::Args;

use crate::client::keys::{Put, Versions};
use crate::client::{Client, Error, Refusal};
use crate::common::services::{folder_of, pause_key};
use crate::common::util::text::for_terminal;
use crate::tools::duration::{exact_text, ttl};
use crate::tools::failure::Failure;
use crate::tools::options::ClientOptions;
use crate::tools::reporting::service_name;
use crate::tools::terminal::output::print_line;

/// The arguments of `keva service pause`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
The service shows as paused, and passes keva services --strict, whatever its problems. Nothing that runs changes: it \
still fails over, and its timer still starts. A new pause replaces the old one.

The token needs --write _services/NAME/. See keva help monitoring.")]
pub(crate) struct Pause {
    /// The service
    #[arg(value_parser = service_name)]
    name: String,

    /// How long the pause lasts, such as 2h
    #[arg(long = "for", value_name = "TIME", value_parser = whole_seconds)]
    length: Duration,

    #[command(flatten)]
    options: ClientOptions,
}

/// The arguments of `keva service resume`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(
    after_help = "Succeeds even if the pause has ended by itself. The token needs --write _services/NAME/."
)]
pub(crate) struct Resume {
    /// The service
    #[arg(value_parser = service_name)]
    name: String,

    #[command(flatten)]
    options: ClientOptions,
}

fn whole_seconds(text: &str) -> Result<Duration, String> {
    let length = ttl(text)?;
    if length.subsec_nanos() != 0 {
        return Err(String::from("it must be a whole number of seconds"));
    }
    Ok(length)
}

impl Pause {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        self.options.run(|| self.pause(&mut self.options.client()?))
    }

    fn pause(&self, client: &mut Client) -> Result<(), Failure> {
        let name = &self.name;
        require_service(client, name)?;
        let key = pause_key(name);
        let put = Put { ttl: Some(self.length), ..Put::new(&key, exact_text(self.length)) };
        client.call().store(put).map_err(|error| with_advice(error, name))?;

        if let Some(pause) = client.call().verdict(name)?.pause {
            return print_line(for_terminal(&format!("{name} is {pause}")));
        }
        client.call().delete(&key, None, Versions::Keep)?;
        Err(Failure::failed(format!(
            "{name} is not paused: the pause is over already, or the node needs an upgrade; see keva status"
        )))
    }
}

impl Resume {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        self.options.run(|| self.resume(&mut self.options.client()?))
    }

    fn resume(&self, client: &mut Client) -> Result<(), Failure> {
        let name = &self.name;
        require_service(client, name)?;
        client
            .call()
            .delete(&pause_key(name), None, Versions::Keep)
            .map_err(|error| with_advice(error, name))?;
        print_line(format!("{name} is not paused"))
    }
}

/// Fails for a mistyped name, because the operator would rely on a command that has done nothing.
fn require_service(client: &mut Client, name: &str) -> Result<(), Failure> {
    let verdict = client.call().verdict(name).map_err(|error| with_advice(error, name))?;
    if verdict.hosts.is_empty() && verdict.pause.is_none() {
        return Err(Failure::failed(format!("there is no service {name}; keva services lists them")));
    }
    Ok(())
}

fn with_advice(mut error: Error, name: &str) -> Error {
    if error.is_refused(Refusal::Forbidden) {
        error.reason += &format!("; give the token --write {}", folder_of(name));
    }
    error
}
