//! The client passes events to a callback. Threads turn that into the watches and mappings of the table.

use std::ops::ControlFlow;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use keva::client::watch::{KeySet, Update, WatchChange, Watched};
use keva::client::{Client, Error};
use serde_json::json;

use crate::json::{Outcome, Step, from_bytes};

/// Like an iterator, it reads an event only on demand.
pub(crate) struct Watch {
    demands: Sender<()>,
    changes: Receiver<Result<WatchChange, Error>>,
}

impl Watch {
    pub(crate) fn new(mut client: Client, step: Step) -> Watch {
        let (demands, demanded) = channel();
        let (sender, changes) = channel();
        thread::spawn(move || {
            let Ok(()) = demanded.recv() else { return };
            let watched =
                if step.key.is_empty() { Watched::Prefix(&step.prefix) } else { Watched::Key(&step.key) };
            let result = step.call(&mut client).watch(watched, Some(step.since), |event| {
                sender.send(event.decode()).expect("a step waits for it");
                Ok(while_open(&demanded.recv()))
            });
            if let Err(error) = result {
                sender.send(Err(error)).expect("a step waits for it");
            }
        });
        Watch { demands, changes }
    }

    pub(crate) fn events(&self, count: usize) -> Outcome {
        let mut events = Vec::new();
        for _ in 0..count {
            self.demands.send(()).expect("the watch has not failed");
            let change = self.changes.recv().expect("an event or an error")?;
            let kind = format!("{:?}", change.kind).to_lowercase();
            let key = change.key.unwrap_or_default();
            let value = from_bytes(&change.value.unwrap_or_default());
            events.push(format!("{kind} {key} {value}").trim().to_owned());
        }
        Ok(json!(events))
    }
}

pub(crate) struct Mapping {
    prefix: String,
    set: Option<KeySet>,
    updates: Receiver<Result<Update, Error>>,
}

impl Mapping {
    pub(crate) fn new(mut client: Client, step: Step) -> Mapping {
        let prefix = step.prefix.clone();
        let (sender, updates) = channel();
        thread::spawn(move || {
            let take = |update| Ok(while_open(&sender.send(Ok(update))));
            if let Err(error) = step.call(&mut client).watch_set(&step.prefix, take) {
                // The case may have another mapping by now.
                let _ = sender.send(Err(error));
            }
        });
        Mapping { prefix, set: None, updates }
    }

    /// Returns whether a key has changed.
    fn apply_next(&mut self) -> Result<bool, Error> {
        let update = self.updates.recv().expect("an update or an error")?;
        self.set.get_or_insert_default().apply(update)
    }

    pub(crate) fn after_change(&mut self) -> Outcome {
        loop {
            let has_changed = self.apply_next()?;
            if has_changed {
                return self.at(0);
            }
        }
    }

    /// Waits for this revision, or a later one.
    pub(crate) fn at(&mut self, revision: u64) -> Outcome {
        while self.set.as_ref().is_none_or(|set| set.revision < revision) {
            self.apply_next()?;
        }
        let values = self.set.iter().flat_map(|set| &set.values);
        Ok(values
            .map(|(key, value)| format!("{}={}", &key[self.prefix.len()..], from_bytes(value)))
            .collect())
    }
}

/// A watch ends when the other end of its channel is dropped.
fn while_open<E>(result: &Result<(), E>) -> ControlFlow<()> {
    if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}
