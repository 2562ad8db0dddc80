//! Tells the user when no node has replied for a while. A terminal gets this notice. A script gets only the
//! final error, unless the command retries without a limit.

use std::io::{IsTerminal as _, stderr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crate::client::observer::{Observer, WaitObserver};
use crate::tools::process::worker::start_thread;
use crate::tools::terminal::output::warn;

/// Delay before the notice that no node has replied. Users do not notice a shorter wait.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// Decides whether and when to tell the user that no node has replied yet.
#[derive(Debug, Default)]
pub(crate) struct WaitNotice {
    /// Whether a notice was printed since the last reply.
    has_warned: Arc<AtomicBool>,
}

/// The scheduled "still trying" notice for one request. Dropping it cancels the notice.
struct PendingNotice {
    has_warned: Arc<AtomicBool>,
    is_endless: bool,
    news: Arc<Mutex<News>>,
    _end: mpsc::Sender<()>,
}

/// The latest state of a request, which the "still trying" notice would print.
#[derive(Default)]
struct News {
    /// The endpoint that `text` is about.
    endpoint: String,
    text: String,
}

impl Observer for WaitNotice {
    fn on_wait(&self, expected: Duration, outage_after: Option<Duration>) -> Box<dyn WaitObserver> {
        let (end, ended) = mpsc::channel();
        let pending = Box::new(PendingNotice {
            has_warned: Arc::clone(&self.has_warned),
            is_endless: outage_after.is_some(),
            news: Arc::default(),
            _end: end,
        });
        let is_wanted = outage_after.is_some() || stderr().is_terminal();
        if !is_wanted || self.has_warned.load(Ordering::SeqCst) {
            return pending;
        }

        let silence = outage_after.unwrap_or(SILENCE_MAX);
        let intro = if outage_after.is_some() { "no node answers: " } else { "" };
        let news = Arc::clone(&pending.news);
        let has_warned = Arc::clone(&self.has_warned);
        // If the thread cannot start, only the notice is lost.
        let _ = start_thread(move || {
            let waited = ended.recv_timeout(expected + silence);
            if waited != Err(RecvTimeoutError::Timeout) {
                return;
            }

            let had_warned = has_warned.swap(true, Ordering::SeqCst);
            if !had_warned {
                let news = news.lock().unwrap_or_else(PoisonError::into_inner);
                warn(&format!("{intro}{}; still trying", news.text));
            }
        });
        pending
    }
}

impl WaitObserver for PendingNotice {
    /// Records that the request now waits for `endpoint`. An earlier error from the same node is more useful, and is
    /// kept.
    fn on_attempt(&self, endpoint: &str) {
        let endpoint = endpoint.to_string();
        let mut news = self.news.lock().unwrap_or_else(PoisonError::into_inner);
        if news.endpoint != endpoint {
            *news = News { text: format!("{endpoint} has not answered yet"), endpoint };
        }
    }

    fn on_error(&self, endpoint: &str, reason: String) {
        let mut news = self.news.lock().unwrap_or_else(PoisonError::into_inner);
        *news = News { endpoint: endpoint.to_owned(), text: reason };
    }

    fn on_reply(&self) {
        let had_warned = self.has_warned.swap(false, Ordering::SeqCst);
        if had_warned && self.is_endless {
            warn("a node answers again");
        }
    }
}
