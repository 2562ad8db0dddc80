//! The jobs of `keva get`, `put`, `rm` and `txn`.

use std::time::Duration;

use keva::client::keys::{NewValue, Put, Versions};
use keva::client::{Call, Client, Error};
use serde_json::json;

use super::host::SimHost;
use super::jobs::{Job, effect_of};
use super::report::{KeyClaim, Report, WriteResult};
use super::time_limit::{CONNECT_MAX, TimeLimit, request_time};
use crate::runner::marks::Mark;

pub(super) const DATA_PREFIX: &str = "client/data/";
pub(super) const DATA_KEYS: [&str; 3] = ["client/data/a", "client/data/ab", "client/data/c"];
const COUNTER_KEY: &str = "client/data/counter";
const LINE_KEY: &str = "client/line";

impl Job {
    /// Several calls of one client, so that it reuses its connections.
    pub(super) fn read_and_write(&mut self, host: &SimHost, client: &mut Client) {
        let has_signal = || host.has_signal();
        for _ in 0..self.rng.u32(1..=8) {
            let tag = host.next_tag();
            let key = DATA_KEYS[self.rng.usize(..DATA_KEYS.len())];
            let mut call = client.call().unless(&has_signal);
            if self.rng.u32(..8) == 0 {
                call = call.single_round();
            }

            if self.rng.u32(..5) == 0 {
                self.read(host, &mut call, key);
            } else {
                let limit = TimeLimit::new("a write", request_time(self.timeout)).cancellable(Duration::ZERO);
                let result = match host.limited(limit, || self.write(&mut call, key, tag)) {
                    Ok(()) => WriteResult::Applied,
                    Err(error) => effect_of(host, &error),
                };
                host.report(Report::Wrote(result));
            }

            host.pause(self.draw_time(self.ttl / 10));
            if has_signal() {
                return;
            }
        }
    }

    fn read(&mut self, host: &SimHost, call: &mut Call<'_>, key: &str) {
        let wait = if self.rng.u32(..4) == 0 { self.draw_time(self.ttl / 2) } else { Duration::ZERO };
        let limit = TimeLimit::new("a read", wait + request_time(self.timeout)).cancellable(Duration::ZERO);
        let read = || if wait.is_zero() { call.get(key) } else { call.wait_for(key, wait) };
        match host.limited(limit, read) {
            Ok(item) => host.report(Report::Read { key: key.to_owned(), value: item.map(|item| item.value) }),
            Err(error) => {
                assert_eq!(effect_of(host, &error), WriteResult::NotApplied, "a read has no effect");
            }
        }
    }

    fn write(&mut self, call: &mut Call<'_>, key: &str, tag: u64) -> Result<(), Error> {
        let value = tag.to_string();
        let mut put = Put::new(key, value.as_str());
        match self.rng.u32(..12) {
            0 => return call.delete(key, None, Versions::Keep),
            1 => return call.delete_prefix(DATA_PREFIX, Versions::Keep).map(drop),
            2..=5 => return call.transact(self.transaction(key, &value)).map(drop),
            6 => put.value = NewValue::Append(value.into_bytes()),
            7 => put = Put { key: COUNTER_KEY, value: NewValue::Add(tag.cast_signed()), ..put },
            8 => put.if_absent = true,
            9 => put.if_revision = Some(self.revision.max(1)),
            10 => put.ttl = Some(self.ttl),
            _ => {}
        }
        if tag.is_multiple_of(2) {
            return call.store(put);
        }
        self.revision = call.put(put)?.revision;
        Ok(())
    }

    /// It changes several keys in one revision.
    fn transaction(&mut self, key: &str, value: &str) -> Vec<u8> {
        let puts = DATA_KEYS.map(|key| json!({"put": key, "value": value}));
        let mut transaction = json!({"then": puts});
        if self.rng.u32(..4) == 0 {
            transaction["if"] = json!([{"key": key, "absent": true}]);
        }
        transaction.to_string().into_bytes()
    }

    pub(super) fn put_queued(&mut self, host: &SimHost, client: &mut Client) {
        let put =
            Put { if_absent: true, ttl: Some(self.ttl), ..Put::new(LINE_KEY, host.next_tag().to_string()) };
        let wait = self.draw_time(2 * self.ttl);
        host.set_signal_fatal(true);

        // The write with a read of the line, its repetition without a wait, and the renewal of a late grant.
        let limit = TimeLimit::new("a put in line", wait + CONNECT_MAX + 3 * request_time(self.timeout));
        let claim = match host.limited(limit, || client.call().put_queued(&put, wait)) {
            Ok(_) => {
                host.mark(Mark::ClientPutInLine);
                KeyClaim::Written
            }
            Err(error) if effect_of(host, &error) == WriteResult::Unknown => return,
            Err(_) => KeyClaim::Gone,
        };
        host.claim(LINE_KEY, claim);
    }
}
