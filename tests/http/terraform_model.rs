//! A model of `/v1/terraform/NAME`, from the manual. Users lock, save and unlock at random, while another one writes
//! and deletes the state's keys.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

use support::http::Client;

/// One begins like the other, so that a comparison of too few bytes fails.
const IDS: [&str; 2] = ["1", "12"];
const USERS: [&str; 2] = ["ann@pc", "bob@pc"];
const LOCKS: [&str; 6] = ["LOCK ", "POST ", "PUT ", "LOCK /lock", "POST /lock", "PUT /lock"];
const UNLOCKS: [&str; 5] = ["UNLOCK ", "DELETE ", "UNLOCK /lock", "DELETE /lock", "POST /unlock"];

type Id = &'static str;
type State = &'static str;

/// Its fields vary independently: one user can run Terraform twice.
#[derive(Clone, Copy, Debug)]
struct Lock {
    id: Id,
    who: &'static str,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// The first text is one of [`LOCKS`].
    Lock(&'static str, Lock),
    Unlock(&'static str, Lock),
    /// `terraform force-unlock`, which may send an ID, but sends no `Who`.
    ForceUnlock(Option<Id>),
    /// With the header `Content-MD5`, as Terraform sends it.
    Save(Option<Id>, State),
    /// By a Go program, which sends `?ID=` even without an ID.
    Destroy(Option<Id>),
    PutState(State),
    /// A lock is written directly into the key `lock`.
    PutLock(Lock),
    DeleteKey(&'static str),
}

fn step() -> impl Strategy<Value = Step> {
    let any_id = || prop::sample::select(&IDS[..]);
    let lock = || (any_id(), prop::sample::select(&USERS[..])).prop_map(|(id, who)| Lock { id, who });
    let id = || prop::option::weighted(0.6, any_id());
    let state = || prop::sample::select(&["1", "12", "[1]"][..]);
    prop_oneof![
        4 => (prop::sample::select(&LOCKS[..]), lock()).prop_map(|(line, lock)| Step::Lock(line, lock)),
        2 => (prop::sample::select(&UNLOCKS[..]), lock()).prop_map(|(line, lock)| Step::Unlock(line, lock)),
        1 => prop::option::of(any_id()).prop_map(Step::ForceUnlock),
        6 => (id(), state()).prop_map(|(id, state)| Step::Save(id, state)),
        1 => id().prop_map(Step::Destroy),
        1 => state().prop_map(Step::PutState),
        1 => lock().prop_map(Step::PutLock),
        2 => prop::sample::select(&["state", "lock", "lock-id"][..]).prop_map(Step::DeleteKey),
    ]
}

fn json_of(lock: Lock) -> String {
    json!({"ID": lock.id, "Who": lock.who}).to_string()
}

/// The three keys of a state. It is locked while `lock` exists, and `lock-id` says who may change it then.
#[derive(Default, Debug)]
struct Model {
    state: Option<State>,
    lock: Option<Lock>,
    lock_id: Option<Id>,
    /// The status of the first attempt of each save with an ID.
    saves: BTreeMap<(Id, State), u16>,
}

impl Model {
    fn is_held_by(&self, id: Option<Id>) -> bool {
        if id.is_some() { self.lock.is_some() && self.lock_id == id } else { self.lock.is_none() }
    }

    fn set_holder(&mut self, lock: Option<Lock>) {
        self.lock = lock;
        self.lock_id = lock.map(|lock| lock.id);
    }

    /// Applies a step, and returns its status.
    fn apply(&mut self, step: Step) -> u16 {
        let Step::Save(Some(id), state) = step else { return self.execute(step) };
        if let Some(&status) = self.saves.get(&(id, state)) {
            return status;
        }
        let status = self.execute(step);
        self.saves.insert((id, state), status);
        status
    }

    fn execute(&mut self, step: Step) -> u16 {
        match step {
            Step::Lock(_, lock) if self.lock.is_none() => self.set_holder(Some(lock)),
            Step::Lock(_, lock) if self.lock.is_some_and(|held| held.id != lock.id) => return 423,
            Step::Unlock(_, Lock { id, .. }) | Step::ForceUnlock(Some(id)) if self.is_held_by(Some(id)) => {
                self.set_holder(None);
            }
            Step::ForceUnlock(None) => self.set_holder(None),
            Step::ForceUnlock(Some(_)) if self.lock.is_some() => return 409,
            Step::Lock(..) | Step::Unlock(..) | Step::ForceUnlock(_) => {}
            Step::Save(id, _) | Step::Destroy(id) if !self.is_held_by(id) => return 409,
            Step::Save(_, state) | Step::PutState(state) => self.state = Some(state),
            Step::Destroy(_) | Step::DeleteKey("state") => self.state = None,
            Step::PutLock(lock) => self.lock = Some(lock),
            Step::DeleteKey("lock") => self.lock = None,
            Step::DeleteKey(_) => self.lock_id = None,
        }
        200
    }
}

fn send(client: &mut Client, step: Step) -> u16 {
    let mut headers = String::from("User-Agent: Go-http-client/1.1\r\n");
    let (line, body) = match step {
        Step::Lock(line, lock) | Step::Unlock(line, lock) => (line.to_owned(), json_of(lock)),
        Step::ForceUnlock(Some(id)) => (String::from("UNLOCK "), json!({"ID": id, "Who": ""}).to_string()),
        Step::ForceUnlock(None) => (String::from("UNLOCK "), String::new()),
        Step::Save(id, state) => {
            // The node only compares checksums with each other.
            headers += &format!("Content-MD5: {state}\r\n");
            (id.map_or(String::from("POST "), |id| format!("POST ?ID={id}")), state.to_owned())
        }
        Step::Destroy(id) => (format!("DELETE ?ID={}", id.unwrap_or_default()), String::new()),
        Step::PutState(state) => return client.tell("PUT", &key("state"), "", state).status,
        Step::PutLock(lock) => return client.tell("PUT", &key("lock"), "", &json_of(lock)).status,
        Step::DeleteKey(name) => return client.tell("DELETE", &key(name), "", "").status,
    };
    let (method, rest) = line.split_once(' ').unwrap();
    client.tell(method, &format!("/v1/terraform/home{rest}"), &headers, &body).status
}

fn key(name: &str) -> String {
    format!("/v1/storage/key/terraform/home/{name}")
}

fn read(client: &mut Client, target: &str) -> Option<String> {
    let answer = client.tell("GET", target, "", "");
    if answer.status == 204 { None } else { Some(answer.text().to_owned()) }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 100,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn only_the_holder_of_the_lock_changes_a_state(steps in prop::collection::vec(step(), 1..30)) {
        let mut client = Client::new();
        let mut model = Model::default();
        for step in steps {
            prop_assert_eq!(send(&mut client, step), model.apply(step), "{:?}", step);
            prop_assert_eq!(read(&mut client, "/v1/terraform/home"), model.state.map(String::from));
            prop_assert_eq!(read(&mut client, &key("lock")), model.lock.map(json_of));
        }
    }
}
