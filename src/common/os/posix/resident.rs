//! No memory is locked, because POSIX cannot list the mappings of a process.

#[derive(Default, PartialEq, Eq, Debug)]
pub(crate) struct Mappings(());

impl Mappings {
    pub(crate) fn read() -> Mappings {
        Mappings(())
    }

    #[expect(clippy::unused_self, reason = "both back ends have the same items")]
    pub(crate) fn lock(&self, _memory_limit: u64) {}
}

pub(crate) fn locking_trial() -> Option<fn()> {
    None
}
