//! One HTTP request on a connection of its own, as `curl` sends it.

use crate::cluster::env::Env;
use crate::cluster::network::{ReadEnd, Socket, Status};
use crate::workloads::response::{Answer, Head, take_chunks};

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct Call {
    socket: Socket,
    output: Vec<u8>,
    input: Vec<u8>,
    /// Until the connection is open, this is earlier than `answer_by`.
    pub(crate) give_up_at: u64,
    answer_by: u64,
    timeout_us: u64,
}

/// How far a call has come.
#[derive(Debug)]
pub(crate) enum Progress {
    Pending,
    Answered(Answer),
    /// The connection broke, or the time is up.
    Lost,
}

impl Call {
    pub(crate) fn begin(env: &Env, host: usize, node: usize, request: Vec<u8>, timeout_us: u64) -> Call {
        let socket = env.network.borrow_mut().dial(host, node);
        let give_up_at = env.now + env.plan.unit();
        let answer_by = env.now + timeout_us;
        Call { socket, output: request, input: Vec::new(), give_up_at, answer_by, timeout_us }
    }

    /// For a client that has not read for a while.
    pub(crate) fn restart_timeout(&mut self, env: &Env) {
        self.answer_by = env.now + self.timeout_us;
    }

    pub(crate) fn node(&self, env: &Env) -> usize {
        env.network.borrow().host_of(self.socket ^ 1)
    }

    /// Sends and receives what it can. Unless the call is still pending, this closes the connection.
    pub(crate) fn advance(&mut self, env: &Env) -> Progress {
        let mut network = env.network.borrow_mut();
        if network.status(self.socket) == Status::Open {
            self.give_up_at = self.answer_by;
            let count = network.write(self.socket, &self.output);
            self.output.drain(..count);
        }

        let end = network.read(self.socket, &mut self.input);
        let progress = match self.take_answer() {
            Some(answer) => Progress::Answered(answer),
            None if end == ReadEnd::Empty && env.now < self.give_up_at => return Progress::Pending,
            None => Progress::Lost,
        };
        network.close(self.socket);
        progress
    }

    pub(crate) fn is_sent(&self) -> bool {
        self.output.is_empty()
    }

    /// Whether the connection is open, and has nothing to read.
    pub(crate) fn awaits_input(&self, env: &Env) -> bool {
        env.network.borrow().awaits_input(self.socket)
    }

    /// Whether the head of a response has arrived, ahead of its body.
    pub(crate) fn has_head(&self) -> bool {
        Head::parse(&self.input).is_some()
    }

    pub(crate) fn hang_up(&self, env: &Env) {
        env.network.borrow_mut().close(self.socket);
    }

    fn take_answer(&mut self) -> Option<Answer> {
        let head = Head::parse(&self.input)?;
        if !head.is_chunked {
            return Answer::take(&mut self.input);
        }

        let mut chunks = self.input[head.len..].to_vec();
        let mut body = Vec::new();
        let is_complete = take_chunks(&mut chunks, &mut body);
        if is_complete { Some(Answer { head, body }) } else { None }
    }
}
