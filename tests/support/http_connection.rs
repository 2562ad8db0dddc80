//! A client's connection without a node. The test answers its calls, or lets them get fixed answers.

use std::rc::Rc;
use std::sync::Arc;

use keva::common::content_type::TEXT;
use keva::common::util::time::Millis;
use keva::node::api::action::{Action, Effect, Submission};
use keva::node::http::response::{Body, Response};
use keva::node::http::status::Status;
use keva::node::server::client::{Call, ClientConnection, ClientContext};

use crate::http::{Answer, context, parse, request};

/// A connection, and everything that it has sent.
pub struct BareConnection {
    pub connection: ClientConnection,
    pub now: Millis,
    pub sent: Vec<u8>,
    /// The calls that got a fixed answer, as text.
    pub calls: Vec<String>,
    /// The body of the fixed answer to a read. Without one, it gets 204.
    pub value: Option<Arc<[u8]>>,
}

/// The action that a valid request becomes.
pub fn understood(method: &str, target: &str, headers: &str, body: &str) -> Action {
    let mut calls = BareConnection::new().receive(request(method, target, headers, body));
    calls.pop().unwrap_or_else(|| panic!("{method} {target} is no call")).action
}

/// What a valid request submits to the replica.
pub fn submitted(method: &str, target: &str, headers: &str, body: &str) -> Submission {
    match understood(method, target, headers, body) {
        Action::Submit(submission) => *submission,
        other => panic!("{other:?} is not submitted"),
    }
}

impl BareConnection {
    pub fn new() -> BareConnection {
        BareConnection::with(context())
    }

    pub fn with(context: Rc<ClientContext>) -> BareConnection {
        let now = Millis(1_000);
        let connection = ClientConnection::new(now, context);
        BareConnection { connection, now, sent: Vec::new(), calls: Vec::new(), value: None }
    }

    /// Gives the bytes to the connection, answers every call at once and takes all output.
    pub fn feed(&mut self, bytes: impl AsRef<[u8]>) -> &mut BareConnection {
        self.connection.receive(self.now, bytes.as_ref());
        self.run()
    }

    pub fn end(&mut self) -> &mut BareConnection {
        self.connection.receive_end(self.now);
        self.run()
    }

    pub fn at(&mut self, millis: u64) -> &mut BareConnection {
        self.now = Millis(millis);
        self.connection.handle_deadline(self.now);
        self.run()
    }

    /// Answers and sends until nothing happens any more.
    pub fn run(&mut self) -> &mut BareConnection {
        loop {
            self.answer_calls();
            if self.drain() == 0 {
                return self;
            }
        }
    }

    /// Answers every call that the connection makes, and takes no output.
    pub fn answer_calls(&mut self) {
        while let Some(call) = self.next_call() {
            self.answer(&call);
        }
    }

    /// A change or a probe gets 200, and any other call gets `value`.
    pub fn answer(&mut self, call: &Call) {
        self.calls.push(format!("{:?}", call.action));
        let response = if call.action.effect() != Effect::None || call.action.options().is_probe {
            Response::new(Status::OK, TEXT, "done")
        } else if let Some(value) = &self.value {
            Response { body: Body::Value(Arc::clone(value)), ..Response::empty(Status::OK) }
        } else {
            Response::empty(Status::NO_CONTENT)
        };
        self.connection.respond(self.now, call.id, Ok(response));
    }

    /// Gives the bytes to the connection, and returns its calls without answering them.
    pub fn receive(&mut self, bytes: impl AsRef<[u8]>) -> Vec<Call> {
        self.connection.receive(self.now, bytes.as_ref());
        std::iter::from_fn(|| self.next_call()).collect()
    }

    pub fn next_call(&mut self) -> Option<Call> {
        self.connection.next_call(self.now)
    }

    /// Takes all output; gives the number of bytes.
    pub fn drain(&mut self) -> usize {
        let before = self.sent.len();
        while !self.connection.output().is_empty() {
            let output = self.connection.output();
            let count = output.len();
            self.sent.extend_from_slice(output);
            self.connection.sent(self.now, count);
        }
        self.sent.len() - before
    }

    /// Whether the last response was sent and the connection ends.
    pub fn is_closing(&self) -> bool {
        self.connection.wants_shutdown_write() || self.connection.is_finished()
    }

    /// The responses sent so far. None of the requests may be a `HEAD`.
    pub fn responses(&self) -> Vec<Answer> {
        parse(&self.sent, |_| false)
    }

    pub fn statuses(&self) -> Vec<u16> {
        self.responses().iter().map(|answer| answer.status).collect()
    }
}
