//! Runs steps of cases.toml with the Rust client, as `case_driver.py` does with that for Python.
//!
//! Each line of standard input is a step in JSON. Steps run side by side, and each prints a line with its result.

mod holds;
mod host;
mod json;
mod locks;
mod watches;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use std::{io, thread};

use keva::client::keys::{NewValue, Put, Versions, Written};
use keva::client::listing::Listing;
use keva::client::lock::{HeldKey, LockKey};
use keva::client::{Call, Client, ClientSetup};
use keva::common::secrets::AccessFile;
use serde_json::{Value, json};

use crate::holds::Hold;
use crate::host::SuspendableHost;
use crate::json::{Failure, ListedKeys, Outcome, Step, from_api, from_bytes, to_api, to_bytes};
use crate::locks::HeldLock;
use crate::watches::{Mapping, Watch};

/// As in the packages.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
const LOCK_TTL_DEFAULT: Duration = Duration::from_secs(30);

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no step has panicked")
}

#[derive(Default)]
struct Driver {
    host: Arc<SuspendableHost>,
    client: Mutex<Option<Client>>,
    /// What the packages mean by a timeout of 0.
    is_single_round: AtomicBool,
    is_cancelled: AtomicBool,
    watch: Mutex<Option<Watch>>,
    mapping: Mutex<Option<Mapping>>,
    locks: Mutex<BTreeMap<String, HeldLock>>,
    holds: Mutex<BTreeMap<String, Hold>>,
}

impl Driver {
    fn run(&self, step: &Step) -> Outcome {
        match step.action.as_str() {
            "connect" | "open" => self.connect(step)?,
            "suspend" => self.host.suspend(step.seconds),
            "cancel" => self.is_cancelled.store(true, Ordering::SeqCst),
            "watch" => *locked(&self.watch) = Some(Watch::new(self.sibling(), step.clone())),
            "unwatch" => *locked(&self.watch) = None,
            "events" => return locked(&self.watch).as_ref().expect("a watch").events(step.count),
            "mapping" => {
                return locked(&self.mapping).insert(Mapping::new(self.sibling(), step.clone())).at(0);
            }
            "flags" => return locked(&self.mapping).as_mut().expect("a mapping").at(step.revision),
            "changed_flags" => return locked(&self.mapping).as_mut().expect("a mapping").after_change(),
            "lock" => return self.lock(step),
            "held" => return Ok(json!(locked(&self.locks)[step.holder()].is_held(&*self.host))),
            "lost" => locked(&self.locks)[step.holder()].wait_until_lost(),
            "unlock" => {
                let lock = locked(&self.locks).remove(step.holder()).expect("a lock");
                return Ok(json!(lock.release()));
            }
            "hold" => {
                let ttl = step.ttl.unwrap_or(LOCK_TTL_DEFAULT);
                let hold = Hold::start(self.sibling(), HeldKey::new(&step.key, &step.value, ttl), ttl / 3)?;
                locked(&self.holds).insert(step.holder().to_owned(), hold);
            }
            "holding" => locked(&self.holds)[step.holder()].wait_until_held_is(step.until),
            "unhold" => locked(&self.holds).remove(step.holder()).expect("a held key").end(),
            _ => return self.with_call(step, |mut call| self.run_request(&mut call, step)),
        }
        Ok(Value::Null)
    }

    fn run_request(&self, call: &mut Call<'_>, step: &Step) -> Outcome {
        match step.action.as_str() {
            "get" => get(call, step),
            "put" => {
                let value = to_bytes(&step.value).repeat(step.repeat.unwrap_or(1));
                Ok(json!(put(call, step, NewValue::Set(value))?.revision))
            }
            "add" => {
                let written = put(call, step, NewValue::Add(step.amount.parse().expect("a number")))?;
                Ok(from_api(serde_json::from_slice(&written.sum).expect("a sum")))
            }
            "delete" => {
                call.delete(&step.key, None, Versions::Keep)?;
                Ok(Value::Null)
            }
            "list" => {
                let mut listing = Listing::of(&step.prefix);
                listing.with_values = true;
                let mut keys = ListedKeys::default();
                call.stream_keys(listing, &mut keys)?;
                Ok(Value::Array(keys.0))
            }
            "transaction" => self.transact(call, step),
            action => panic!("the Rust client has no step {action}; give a reason in cases.toml"),
        }
    }

    fn connect(&self, step: &Step) -> Result<(), Failure> {
        let access = match (&step.file, &step.token) {
            (Some(path), _) => Some(AccessFile::read(path).map_err(Failure::other)?),
            (_, Some(token)) => {
                Some(AccessFile::parse(&format!("oauth2-bearer = \"{token}\"")).map_err(Failure::other)?)
            }
            _ => None,
        };
        let mut endpoints = step.nodes.clone();
        if endpoints.is_empty() {
            // With only an access file, the client would also try the default address of this machine.
            endpoints = listed_nodes(access.as_ref().expect("nodes or an access file"));
        }
        assert!(!endpoints.is_empty(), "the access file has no nodes");

        self.is_single_round.store(step.timeout == Some(Duration::ZERO), Ordering::SeqCst);
        let timeout = step.timeout.filter(|timeout| !timeout.is_zero()).unwrap_or(TIMEOUT_DEFAULT);
        let setup = ClientSetup { endpoints, access, access_path: step.file.clone(), timeout };
        *locked(&self.client) = Some(Client::new(self.host.clone(), setup)?);
        Ok(())
    }

    fn sibling(&self) -> Client {
        locked(&self.client).as_ref().expect("a client").sibling()
    }

    /// A client makes one call at a time, so a sibling serves the other steps meanwhile.
    fn with_call<T>(&self, step: &Step, run: impl FnOnce(Call<'_>) -> T) -> T {
        let sibling = self.sibling();
        let mut client = locked(&self.client).replace(sibling).expect("a client");
        let is_cancelled = || self.is_cancelled(step);
        let mut call = step.call(&mut client).unless(&is_cancelled);
        if self.is_single_round.load(Ordering::SeqCst) {
            call = call.single_round();
        }
        let result = run(call);
        *locked(&self.client) = Some(client);
        result
    }

    fn is_cancelled(&self, step: &Step) -> bool {
        step.cancellable && self.is_cancelled.load(Ordering::SeqCst)
    }

    fn transact(&self, call: &mut Call<'_>, step: &Step) -> Outcome {
        let mut body = json!({"if": to_api(&step.conditions), "then": to_api(&step.operations)});
        if let Some(holder) = &step.lock {
            body["if"] = json!([locked(&self.locks)[holder].condition]);
        }
        if !step.otherwise.is_empty() {
            body["else"] = to_api(&step.otherwise);
        }
        let Some(json) = call.transact(body.to_string().into_bytes())?.json else {
            return Ok(json!({"succeeded": true}));
        };
        Ok(from_api(serde_json::from_slice(&json).expect("the client has parsed it")))
    }

    fn lock(&self, step: &Step) -> Outcome {
        let mut key = LockKey::new(&*self.host, &step.name, step.ttl.unwrap_or(LOCK_TTL_DEFAULT));
        if let Some(slots) = step.slots {
            key.use_slots(slots)?;
        }
        if !step.value.is_empty() {
            key.value = format!("{} {}", key.value, step.value);
        }
        let taken = self.with_call(step, |mut call| key.take(&mut call, step.wait, &mut |_| {}));
        if taken.is_err() && self.is_cancelled(step) {
            return Ok(json!("cancelled"));
        }
        if !taken? {
            return Err(Failure(json!({"type": "LockTimeout"})));
        }
        let fencing_number = key.revision;
        let lock = HeldLock::keep(self.sibling(), key);
        locked(&self.locks).insert(step.holder().to_owned(), lock);
        Ok(json!(fencing_number))
    }
}

fn listed_nodes(access: &AccessFile) -> Vec<String> {
    let notes = &access.notes;
    let nodes = if notes.endpoint.is_empty() { &notes.nodes } else { &notes.endpoint };
    nodes.iter().filter_map(|node| node.split('=').next()).map(String::from).collect()
}

fn get(call: &mut Call<'_>, step: &Step) -> Outcome {
    let found = match step.wait {
        Some(wait) => call.wait_for(&step.key, wait)?,
        None => call.get(&step.key)?,
    };
    let Some(item) = found else { return Ok(json!("missing")) };
    Ok(json!({"status": 200, "value": from_bytes(&item.value), "revision": item.revision}))
}

fn put(call: &mut Call<'_>, step: &Step, value: NewValue) -> Result<Written, Failure> {
    let if_absent = step.if_absent == true || step.if_absent == "";
    Ok(call.put(Put { value, ttl: step.ttl, if_absent, ..Put::new(&step.key, "") })?)
}

fn main() {
    // Otherwise the case would wait for the result of a step that has panicked.
    std::panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}");
        std::process::exit(1);
    }));

    let driver = &Driver::default();
    thread::scope(|scope| {
        for line in io::stdin().lines() {
            let step: Step = serde_json::from_str(&line.expect("a line")).expect("a step that Rust has");
            scope.spawn(move || match driver.run(&step) {
                Ok(result) => println!("{}", json!({"id": step.id, "result": result})),
                Err(Failure(error)) => println!("{}", json!({"id": step.id, "error": error})),
            });
        }
    });
}
