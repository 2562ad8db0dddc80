//! Checks that the order of the log agrees with real time, for all keys and kinds of requests. Together with the check
//! of every response against the model, this proves linearizability.

/// A request with a position in the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    /// When it began, in ticks.
    pub(crate) call: u64,
    pub(crate) end: u64,
    pub(crate) revision: u64,
    /// Whether the entry at `revision` is this request.
    pub(crate) is_logged: bool,
}

/// A request that began after another one ended must have a later revision. Without a log entry, it may have the same.
///
/// # Panics
/// When that does not hold.
pub(crate) fn check(spans: &[Span]) {
    let mut by_call = spans.to_vec();
    by_call.sort_by_key(|span| span.call);
    let mut by_end = spans.to_vec();
    by_end.sort_by_key(|span| span.end);
    let mut over = by_end.into_iter().peekable();
    let mut latest: Option<Span> = None;
    for span in by_call {
        while let Some(earlier) = over.next_if(|earlier| earlier.end < span.call) {
            if latest.is_none_or(|latest| latest.revision < earlier.revision) {
                latest = Some(earlier);
            }
        }
        let Some(latest) = latest else { continue };
        let is_late_enough =
            span.revision > latest.revision || span.revision == latest.revision && !span.is_logged;
        assert!(is_late_enough, "went back in time: {span:?} began after {latest:?} was over");
    }
}
