//! While a majority is healthy, a client that knows all nodes gets its work done, whatever state one node is in.
//!
//! The table has every state of one node (`states.rs`) against every request (`requests.rs`) of every caller. Each cell
//! says which answers are right at that node. And each request must succeed at the next node.

mod requests;
mod states;

use std::collections::BTreeSet;

use keva::client::transport::reply::RetryClass;

use self::requests::{Kind, ROWS, Row};
use self::states::{STATES, State, StoredToken};
use crate::whole_nodes::{Pipe, Setup, World, with_token};
use support::parallel::for_each;

/// The name and the text of a stored token that may write all keys.
const STORED: &str = "app";
/// How long Patroni waits for one node, in milliseconds. The other clients ask for an answer within a second.
const PATRONI_WAITS_MS: u64 = 3_000;

/// An answer as its client understands it, or the answers that are right.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Cell {
    /// The work is done.
    Served,
    /// The client tries again, at the next node if it knows one.
    SentOn,
    /// `Served` and `SentOn` are both right.
    Either,
    /// The client gives up: its token does not allow this, or a live voter is out of memory.
    Refused,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Caller {
    /// A client of a cluster that checks no tokens.
    Open,
    Root,
    Stored,
    WrongToken,
    NoToken,
}

const CALLERS: [Caller; 5] =
    [Caller::Open, Caller::Root, Caller::Stored, Caller::WrongToken, Caller::NoToken];

impl Caller {
    fn token(self, world: &World) -> String {
        match self {
            Caller::Root => world.root.clone(),
            Caller::Stored => STORED.into(),
            Caller::WrongToken => "wrong".into(),
            Caller::Open | Caller::NoToken => String::new(),
        }
    }

    /// The rows that mean something for this caller.
    fn rows(self) -> Vec<&'static Row> {
        let applies = |row: &&Row| match self {
            Caller::Open => !row.path.starts_with("/v1/access"),
            Caller::Stored => {
                let is_for_administrator = ["/v1/cluster/upgrade", "/v1/cluster/history"].contains(&row.path);
                !row.path.starts_with("/v1/access") && !is_for_administrator
            }
            // In these clusters, a client without a token may see the status.
            Caller::NoToken => row.path.starts_with("/v1/storage/key") || row.kind == Kind::Public,
            Caller::Root | Caller::WrongToken => true,
        };
        ROWS.iter().filter(applies).collect()
    }
}

/// Which answers are right at a node in this state.
fn expected(state: &State, caller: Caller, row: &Row) -> Cell {
    let with_valid_token = match row.kind {
        Kind::Public => Cell::Served,
        Kind::Status => state.cells[0],
        Kind::Stale => state.cells[1],
        Kind::Read => state.cells[2],
        Kind::Renewal if state.is_only_behind => Cell::Either,
        Kind::Change | Kind::Renewal => state.cells[3],
        Kind::Wait if state.name.contains("hanging") => Cell::Either,
        Kind::Growth | Kind::Wait => state.cells[4],
        Kind::Other if state.name == STATES[0].name => Cell::Served,
        Kind::Other => Cell::Either,
    };
    let shows_keys =
        !matches!(row.kind, Kind::Public | Kind::Status | Kind::Other) && row.line != "GET /v2/machines";
    match (caller, state.stored_token) {
        (Caller::NoToken, _) if row.kind != Kind::Public => Cell::Refused,
        (Caller::WrongToken, _) => state.wrong_token,
        (Caller::Stored, StoredToken::Removed) => Cell::Refused,
        (Caller::Stored, StoredToken::Missed | StoredToken::RemovalMissed) if shows_keys => Cell::SentOn,
        (Caller::Stored, StoredToken::Missed) => Cell::Either,
        _ => with_valid_token,
    }
}

/// How the request's client reads the answer. `None`: it takes it for a final error that no cell allows.
fn understand(row: &Row, pipe: &Pipe) -> Option<Cell> {
    let is_patroni = row.line.contains(" /v2/");
    let Some(&status) = pipe.statuses().first() else {
        return if is_patroni || !pipe.is_open() { Some(Cell::SentOn) } else { None };
    };
    let goes_on = if is_patroni {
        // After any error status it stays at this node.
        status == 307
    } else if row.line.contains(" /v1/terraform/") {
        // Its HTTP library repeats these.
        status >= 500 && status != 501
    } else {
        // Scripts with curl follow the table of status codes in the help. The `keva` command must agree.
        matches!(status, 503 | 504 | 507) && RetryClass::of(status) != RetryClass::Final
    };
    match status {
        _ if status == row.status => Some(Cell::Served),
        401 => Some(Cell::Refused),
        507 if pipe.output().contains("\"out-of-memory\"") => Some(Cell::Refused),
        _ if goes_on => Some(Cell::SentOn),
        _ => None,
    }
}

/// Sends all requests at once, each on its own connection.
fn send_all(world: &mut World, node: usize, caller: Caller, rows: &[&Row], leader: &str) -> Vec<Pipe> {
    let token = caller.token(world);
    let mut pipes = Vec::new();
    for (number, row) in rows.iter().enumerate() {
        let mut line = row.line.replace('#', &format!("name-{number}-{node}")).replace("LEADER", leader);
        if !line.contains(" /v2/") {
            line += if line.contains('?') { "&timeout=1s" } else { "?timeout=1s" };
        }
        pipes.push(world.open(node, &with_token(&token, &line, row.body)));
    }
    pipes
}

/// Returns the cells that are wrong.
fn check(state: &State, caller: Caller) -> Vec<String> {
    let is_open = caller == Caller::Open;
    let mut world = World::new(Setup { is_open, fourth_may_vote: state.fourth_may_vote, ..Setup::default() });
    world.administer("PUT /v1/storage/key/dir/k", "1");
    for key in ["held/k", "group/k"] {
        world.administer(&format!("PUT /v1/storage/key/{key}?ttl=1h"), "1");
    }
    world.administer("POST /v1/storage/key/held/k?renew&ttl=1h", "");
    world.administer("POST /v1/storage/keys?prefix=group/&renew&ttl=1h", "");
    if caller != Caller::Open {
        world.store(STORED, STORED, &[""]);
    }
    let leader = world.leader();
    let name = world.id(leader).to_string();
    (state.enter)(&mut world);

    // The next node is a follower, which knows least about the troubled one.
    let next = (0..3).find(|node| *node != world.troubled && *node != leader).expect("there are three");
    let rows = caller.rows();
    let troubled = world.troubled;
    let here = send_all(&mut world, troubled, caller, &rows, &name);
    let there = send_all(&mut world, next, caller, &rows, &name);
    world.await_answers(&[here.clone(), there.clone()].concat(), PATRONI_WAITS_MS);

    let has_memory = state.cells[4] != Cell::Refused;
    let is_removed = matches!(state.stored_token, StoredToken::Removed | StoredToken::RemovalMissed);
    let healthy = State {
        // If the leader is in trouble, the next node may know none for a moment.
        name: if troubled == leader { state.name } else { STATES[0].name },
        cells: if has_memory { STATES[0].cells } else { state.cells },
        stored_token: if is_removed { StoredToken::Removed } else { StoredToken::Known },
        ..STATES[0]
    };
    let mut wrong = Vec::new();
    for (place, cells, pipes) in [("the node", state, here), ("the next node", &healthy, there)] {
        for (row, pipe) in rows.iter().zip(pipes) {
            let expected = expected(cells, caller, row);
            let is_right = match understand(row, &pipe) {
                Some(Cell::Served | Cell::SentOn) if expected == Cell::Either => true,
                answer => answer == Some(expected),
            };
            if !is_right {
                let statuses = pipe.statuses();
                wrong.push(format!(
                    "{}, {caller:?}, {}: {place} says {statuses:?}, not {expected:?}",
                    state.name, row.line
                ));
            }
        }
    }
    wrong
}

#[test]
fn every_request_gets_through_whatever_state_one_node_is_in() {
    let mut cases = Vec::new();
    for state in STATES {
        let needs_tokens = state.name.starts_with("token");
        cases.extend(
            CALLERS
                .iter()
                .filter(|caller| **caller != Caller::Open || !needs_tokens)
                .map(|caller| (state, *caller)),
        );
    }
    let wrong = std::sync::Mutex::new(BTreeSet::new());
    for_each(&cases, |(state, caller)| {
        let cells = check(state, *caller);
        wrong.lock().expect("no thread panics here").extend(cells);
    });
    let wrong = Vec::from_iter(wrong.into_inner().expect("no thread panics here"));
    assert!(wrong.is_empty(), "{} cells are wrong:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn every_route_has_a_row() {
    let description = support::http::Client::new().tell("GET", "/v1/openapi.json", "", "").json();
    let mut described = BTreeSet::new();
    for (path, item) in description["paths"].as_object().expect("it has paths") {
        let names = item.as_object().expect("a path has methods").keys();
        let methods = names.filter(|name| !["parameters", "head"].contains(&name.as_str()));
        described.extend(methods.map(|method| (method.to_uppercase(), path.as_str())));
    }
    let method = |row: &Row| row.line.split(' ').next().unwrap_or_default().to_owned();
    let in_table = ROWS.iter().filter(|row| !row.path.is_empty()).map(|row| (method(row), row.path));
    assert_eq!(described, in_table.collect());
}
