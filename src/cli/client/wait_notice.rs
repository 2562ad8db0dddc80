//! Tells the user when no node has replied for a while. A terminal gets this notice. A script gets only the
//! final error, unless the command retries without a limit.

use std::io::{IsTerminal as _, stderr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use crate::cli::client::endpoint::Endpoint;
use crate::cli::process::output::warn;

/// Delay before the notice. Users do not notice a shorter wait.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// Decides whether and when a notice is printed. Clones print one notice between them.
#[derive(Clone, Debug, Default)]
pub(crate) struct WaitNotice {
    /// A notice was printed since the last reply.
    has_warned: Arc<AtomicBool>,
    /// Never print a notice, because another thread or process uses the terminal.
    pub(crate) is_off: bool,
    /// Set for commands that retry without a limit: print the notice after this time even without a terminal,
    /// and report when a node replies again.
    pub(crate) timeout: Option<Duration>,
}

/// The pending notice for one request. Dropping it cancels the notice.
pub(crate) struct PendingNotice {
    news: Arc<Mutex<News>>,
    _end: mpsc::Sender<()>,
}

/// What the notice would say now.
#[derive(Default)]
struct News {
    /// The endpoint that `text` is about.
    endpoint: String,
    text: String,
}

impl WaitNotice {
    /// Records that a node replied.
    pub(crate) fn on_reply(&self) {
        let had_warned = self.has_warned.swap(false, Ordering::SeqCst);
        if had_warned && self.timeout.is_some() {
            warn("a node answers again");
        }
    }

    /// Starts the timer for one request. `expected` is how long a healthy node may take.
    pub(crate) fn wait(&self, expected: Duration) -> PendingNotice {
        let (end, ended) = mpsc::channel();
        let pending = PendingNotice { news: Arc::default(), _end: end };
        let is_wanted = self.timeout.is_some() || stderr().is_terminal();
        let is_suppressed = self.is_off || self.has_warned.load(Ordering::SeqCst);
        if !is_wanted || is_suppressed {
            return pending;
        }

        let silence = self.timeout.unwrap_or(SILENCE_MAX);
        let intro = if self.timeout.is_some() { "no node answers: " } else { "" };
        let news = Arc::clone(&pending.news);
        let has_warned = Arc::clone(&self.has_warned);
        thread::spawn(move || {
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

impl PendingNotice {
    /// Records which node is being tried. An earlier error from the same node is more useful, and is kept.
    pub(crate) fn on_attempt(&self, endpoint: &Endpoint) {
        let endpoint = endpoint.to_string();
        let mut news = self.news.lock().unwrap_or_else(PoisonError::into_inner);
        if news.endpoint != endpoint {
            *news = News { text: format!("{endpoint} has not answered yet"), endpoint };
        }
    }

    /// Records why an attempt at `endpoint` failed.
    pub(crate) fn on_error(&self, endpoint: &str, reason: String) {
        let mut news = self.news.lock().unwrap_or_else(PoisonError::into_inner);
        *news = News { endpoint: endpoint.to_owned(), text: reason };
    }
}
