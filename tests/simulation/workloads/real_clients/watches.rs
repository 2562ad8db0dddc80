//! The jobs of `keva watch`, and of the commands that follow all keys with a prefix. A signal ends them.

use std::ops::ControlFlow;

use keva::client::watch::{KeySet, Watched};
use keva::client::{Client, Error, ErrorKind};

use super::CLIENTS_PREFIX;
use super::host::SimHost;
use super::jobs::Job;
use super::report::{Report, WatchReport};
use super::writes::DATA_KEYS;
use crate::checks::stream::Subject;

impl Job {
    pub(super) fn watch_events(&mut self, host: &SimHost, client: &mut Client) {
        let (watched, subject) = match self.rng.u32(..5) {
            0 => (Watched::Key(DATA_KEYS[0]), Subject::Key(DATA_KEYS[0].to_owned())),
            _ => (Watched::Prefix(CLIENTS_PREFIX), Subject::Prefix(CLIENTS_PREFIX.to_owned())),
        };
        let recent = self.revision.saturating_sub(self.rng.u64(..20));
        let since = [None, Some(0), Some(recent)][self.rng.usize(..3)];
        host.report(Report::Watches { subject, since });
        host.set_signal_fatal(true);

        let result: Result<(), Error> = client.call().endless().watch(watched, since, |event| {
            let data = serde_json::from_slice(event.line).expect("an event is a whole line of JSON");
            host.report(Report::Watch(WatchReport::Event(data)));
            Ok(ControlFlow::Continue(()))
        });
        panic!("an endless watch ends with {result:?}");
    }

    pub(super) fn watch_set(&self, host: &SimHost, client: &mut Client, prefix: &str) {
        host.report(Report::Watches { subject: Subject::Prefix(prefix.to_owned()), since: Some(0) });
        host.set_signal_fatal(true);

        let mut set = KeySet::default();
        let result = client.call().watch_set(prefix, |update| {
            set.apply(update)?;
            let values = set.values.iter().map(|(key, value)| (key.clone(), value.to_vec())).collect();
            host.report(Report::Watch(WatchReport::Set { revision: set.revision, values }));
            Ok(ControlFlow::Continue(()))
        });
        let has_given_up = result.as_ref().is_err_and(|error| error.kind == ErrorKind::NotApplied);
        assert!(has_given_up, "the watch of a set ends with {result:?}");
    }
}
