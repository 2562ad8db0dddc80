//! The ways to send a request: for a whole reply, for a long poll, and for a stream.

use std::time::Duration;

use crate::client::call::Call;
use crate::client::error::Error;
use crate::client::host::BootTime;
use crate::client::transport::connection::{Connection, ReplyHead};
use crate::client::transport::exchange::PAUSE;
use crate::client::transport::reply::Reply;
use crate::client::transport::request::{Prepared, Request, WAIT_MIN};

/// Longest single long-poll request, so that the client notices a dead node.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(10);

/// The final reply to a request for a stream.
pub(crate) enum Opened {
    /// The request succeeded. The caller reads the body from the connection.
    Stream(ReplyHead, Connection),
    Refused(Reply),
}

impl Call<'_> {
    /// Sends a request and reads the whole reply. An error that a retry cannot fix is returned as a reply.
    pub(in crate::client) fn fetch(&mut self, mut request: Request) -> Result<Reply, Error> {
        if self.client.asks_for_records && request.method != "GET" {
            request = request.header("Keva-Record", "?1");
        }
        self.send(&mut request.prepare(self.host()))
    }

    /// Like [`Call::fetch`], but only a successful reply is `Ok`.
    pub(crate) fn execute(&mut self, request: Request) -> Result<Reply, Error> {
        self.fetch(request)?.success()
    }

    /// Like [`Call::fetch`], for a write whose result the caller does not need. Returns `None` if an earlier attempt
    /// was applied, and the cluster no longer stores its outcome. Nodes report that only for a request that has written
    /// something, so its conditions were true, unless it is a transaction with an `else` branch.
    pub(in crate::client) fn fetch_unless_gone(
        &mut self,
        mut write: Request,
    ) -> Result<Option<Reply>, Error> {
        write.is_answer_optional = true;
        let reply = self.fetch(write)?;
        if reply.is_answer_gone() { Ok(None) } else { Ok(Some(reply)) }
    }

    /// Like [`Call::fetch_unless_gone`], but only a write that has taken effect is `Ok`.
    pub(crate) fn apply(&mut self, write: Request) -> Result<Option<Reply>, Error> {
        self.fetch_unless_gone(write)?.map(Reply::success).transpose()
    }

    /// Like [`Call::fetch`], for a write that the caller may send again later, with the same idempotency key.
    pub(crate) fn send(&mut self, prepared: &mut Prepared) -> Result<Reply, Error> {
        let (reply, connection) = self.ask(prepared, false)?;
        if let Some(connection) = connection {
            self.client.nodes.keep_connection(connection, self.now());
        }
        Ok(reply)
    }

    /// Repeats a long-poll request until the status differs from `unchanged`, or the deadline passes.
    pub(in crate::client) fn poll(
        &mut self,
        request: &Request,
        unchanged: u16,
        deadline: BootTime,
    ) -> Result<Reply, Error> {
        loop {
            let mut request = request.clone();
            request.wait = self.host().time_left(deadline).clamp(WAIT_MIN, WAIT_MAX);

            let reply = self.fetch(request)?;
            if reply.head.status != unchanged || self.host().has_passed(deadline) {
                return Ok(reply);
            }
        }
    }

    /// Sends a request whose body the caller reads as a stream. `silence` is the longest pause allowed in it.
    pub(in crate::client) fn open(
        &mut self,
        request: Request,
        silence: Duration,
    ) -> Result<(ReplyHead, Connection), Error> {
        match self.try_open(request, silence)? {
            Opened::Stream(head, connection) => Ok((head, connection)),
            Opened::Refused(reply) => Err(reply.into_error()),
        }
    }

    /// Like [`Call::open`], but an error that a retry cannot fix is returned as a reply.
    pub(in crate::client) fn try_open(
        &mut self,
        request: Request,
        silence: Duration,
    ) -> Result<Opened, Error> {
        let (reply, connection) = self.ask(&mut request.prepare(self.host()), true)?;
        if reply.head.status == 200
            && let Some(mut connection) = connection
        {
            connection.set_silence(silence).map_err(Error::bad_reply)?;
            return Ok(Opened::Stream(reply.head, connection));
        }
        Ok(Opened::Refused(reply))
    }

    /// Sleeps until `time`, or until the call is cancelled.
    pub(crate) fn pause_until(&self, time: BootTime) {
        while !self.is_cancelled() && !self.host().has_passed(time) {
            self.host().sleep(self.host().time_left(time).min(PAUSE));
        }
    }

    /// Moves to the next node after a stream broke.
    pub(in crate::client) fn fail_over(&mut self) {
        self.client.nodes.move_on();
        self.host().sleep(PAUSE);
    }
}
