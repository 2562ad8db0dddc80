//! The job of the author, who is also the operator. A request that fails is not repeated, and may take effect later.

use std::time::Duration;

use keva::client::keys::{Put, Versions};
use keva::client::{Client, Error};
use keva::tools::deliver::rules::{RolloutChange, StopScope};

use super::{CONFIG_KEY, Flaw, HELD_KEY, OTHER_KEYS, RolloutEvent, rollout};
use crate::runner::marks::Mark;
use crate::workloads::real_clients::host::SimHost;
use crate::workloads::real_clients::jobs::{Job, effect_of};
use crate::workloads::real_clients::report::Report;

const MEAN_UNDO_TIME: Duration = Duration::from_secs(3);
const MEAN_HELD_TTL: Duration = Duration::from_secs(3);

impl Job {
    /// It never returns.
    pub(in crate::workloads::real_clients) fn author(&mut self, host: &SimHost, client: &mut Client) {
        host.set_signal_fatal(true);
        // A slow author leaves a bad change long enough for a second host to try it.
        let busy_percent = [20, 40, 80][self.rng.usize(..3)];
        let mut pushed = Vec::new();
        loop {
            host.pause(Duration::from_millis(self.rng.u64(500..1_500)));
            let result = if host.is_calm() {
                repair(host, client)
            } else if pushed.is_empty() || self.rng.u32(..100) < busy_percent {
                self.change_keys(host, client, &mut pushed)
            } else {
                Ok(())
            };
            if let Err(error) = result {
                effect_of(host, &error);
            }
        }
    }

    /// `pushed` has the values that an undo can return to.
    fn change_keys(
        &mut self,
        host: &SimHost,
        client: &mut Client,
        pushed: &mut Vec<String>,
    ) -> Result<(), Error> {
        match self.rng.u32(..16) {
            0 => delete_stop(host, client)?,
            1 | 13 if let Some(earlier) = pushed.last().cloned() => {
                let config = if self.rng.bool() {
                    self.draw_config(host)
                } else {
                    format!("{} {:?}", host.next_tag(), Flaw::EndsService)
                };
                push(client, config, pushed)?;
                host.pause(self.draw_time(MEAN_UNDO_TIME));
                host.next_tag();
                push(client, earlier, pushed)?;
                host.mark(Mark::ChangeUndone);
            }
            2 | 3 => {
                let ttl = Duration::from_secs(1) + self.draw_time(MEAN_HELD_TTL);
                let put = Put { ttl: Some(ttl), ..Put::new(HELD_KEY, host.next_tag().to_string()) };
                client.call().put(put)?;
            }
            4 | 5 => {
                push(client, self.draw_config(host), pushed)?;
                host.pause(self.draw_time(Duration::from_millis(300)));
                push(client, self.draw_config(host), pushed)?;
            }
            6..=10 => {
                client.call().put(Put::new(
                    OTHER_KEYS[self.rng.usize(..OTHER_KEYS.len())],
                    host.next_tag().to_string(),
                ))?;
            }
            11 | 12 => self.push_in_parts(host, client, pushed)?,
            _ => push(client, self.draw_config(host), pushed)?,
        }
        read_change(host, client).map(drop)
    }

    fn push_in_parts(
        &mut self,
        host: &SimHost,
        client: &mut Client,
        pushed: &mut Vec<String>,
    ) -> Result<(), Error> {
        let mut keys = [CONFIG_KEY, OTHER_KEYS[0], OTHER_KEYS[1]];
        self.rng.shuffle(&mut keys);
        for key in keys {
            if key == CONFIG_KEY {
                push(client, self.draw_config(host), pushed)?;
            } else {
                client.call().put(Put::new(key, host.next_tag().to_string()))?;
            }
            host.pause(self.draw_time(Duration::from_secs(1)));
        }
        host.mark(Mark::PushedInParts);
        Ok(())
    }

    fn draw_config(&mut self, host: &SimHost) -> String {
        let tag = host.next_tag();
        if self.rng.bool() {
            return tag.to_string();
        }
        format!("{tag} {:?}", Flaw::ALL[self.rng.usize(..Flaw::ALL.len())])
    }
}

fn push(client: &mut Client, config: String, pushed: &mut Vec<String>) -> Result<(), Error> {
    pushed.push(config.clone());
    client.call().put(Put::new(CONFIG_KEY, config)).map(drop)
}

/// Reads the keys as `keva rollout` does, and has the checks survey them from now on.
fn read_change(host: &SimHost, client: &mut Client) -> Result<RolloutChange, Error> {
    let change = rollout().read_change(&mut client.call())?;
    host.report(Report::Rollout(RolloutEvent::Surveys(change.clone())));
    Ok(change)
}

/// After the faults: replaces a bad change, and deletes the `stop` of a good one that has failed. The hosts must
/// get past any other `stop` by themselves.
fn repair(host: &SimHost, client: &mut Client) -> Result<(), Error> {
    let change = read_change(host, client)?;
    if Flaw::of(&change.set.values).is_some() {
        client.call().put(Put::new(CONFIG_KEY, host.next_tag().to_string()))?;
    } else if client.call().get(&rollout().lock_key())?.is_none()
        && rollout()
            .read_stop(&mut client.call())?
            .is_some_and(|stop| stop.scope(&change) == StopScope::Holds)
    {
        delete_stop(host, client)?;
    }
    Ok(())
}

fn delete_stop(host: &SimHost, client: &mut Client) -> Result<(), Error> {
    let key = rollout().stop_key();
    if client.call().get(&key)?.is_some() {
        host.next_tag();
        client.call().delete(&key, None, Versions::Keep)?;
        host.mark(Mark::OperatorDeletedStop);
    }
    Ok(())
}
