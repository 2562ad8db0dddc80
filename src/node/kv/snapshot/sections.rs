//! The sections of a snapshot: the small, bounded kinds of state, which are written in one step.
//!
//! ```text
//!  | number | length | content |      one per section that is not empty, by number
//! ```
//!
//! A new kind of state gets a variant of `Section`. The compiler points out the rest.

use crate::common::util::bytes::u64_at;
use crate::node::kv::queues::Queues;
use crate::node::kv::tokens::Tokens;
use crate::node::kv::versions::Versions;
use crate::node::raft::types::Index;

/// The size of a section's header: its number and its length, with 64 bits each.
const SECTION_HEADER_BYTES: usize = 16;

/// The kinds of sections, with the numbers that they have in snapshots.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::node::kv) enum Section {
    Tokens = 1,
    Waiters = 2,
    Grants = 3,
    /// The settings of the versions. The versions themselves are too many for a section.
    History = 4,
    /// Since when the tokens have their rights to write.
    RightsAges = 5,
    /// The deletions that the history has dropped. It exists from format level 6 on.
    Losses = 6,
    /// The quotas and ends of the tokens.
    TokenLimits = 7,
}

const SECTIONS: [Section; 7] = [
    Section::Tokens,
    Section::Waiters,
    Section::Grants,
    Section::History,
    Section::RightsAges,
    Section::Losses,
    Section::TokenLimits,
];

/// The state that is written as sections.
#[derive(Clone, Copy, Debug)]
pub(in crate::node::kv) struct Sections<'a> {
    pub(in crate::node::kv) tokens: &'a Tokens,
    pub(in crate::node::kv) queues: &'a Queues,
    pub(in crate::node::kv) versions: &'a Versions,
}

impl Sections<'_> {
    #[inline(always)]
    fn content_len(self, section: Section) -> usize {
        match section {
            Section::Tokens => self.tokens.encoded_len(),
            Section::Waiters => self.queues.waiters_len(),
            Section::Grants => self.queues.grants_len(),
            Section::History => self.versions.section_len(),
            Section::RightsAges => self.tokens.ages_len(),
            Section::Losses => self.versions.losses_len(),
            Section::TokenLimits => self.tokens.limits_len(),
        }
    }

    fn content(self, section: Section) -> Vec<u8> {
        match section {
            Section::Tokens => self.tokens.encode(),
            Section::Waiters => self.queues.encode_waiters(),
            Section::Grants => self.queues.encode_grants(),
            Section::History => self.versions.encode_section(),
            Section::RightsAges => self.tokens.encode_ages(),
            Section::Losses => self.versions.encode_losses(),
            Section::TokenLimits => self.tokens.encode_limits(),
        }
    }

    /// The sections that are not empty.
    pub(in crate::node::kv) fn used(self) -> impl Iterator<Item = Section> {
        SECTIONS.into_iter().filter(move |section| self.content_len(*section) > 0)
    }

    /// The length of [`Sections::encode`].
    pub(in crate::node::kv) fn encoded_len(self) -> usize {
        let mut bytes = 0;
        for section in SECTIONS {
            let content_len = self.content_len(section);
            if content_len > 0 {
                bytes += SECTION_HEADER_BYTES + content_len;
            }
        }
        bytes
    }

    pub(in crate::node::kv) fn encode(self) -> Vec<u8> {
        let mut out = Vec::new();
        for section in self.used() {
            let content = self.content(section);
            out.extend_from_slice(&(section as u64).to_le_bytes());
            out.extend_from_slice(&(content.len() as u64).to_le_bytes());
            out.extend_from_slice(&content);
        }
        out
    }
}

/// Decodes the sections of a snapshot up to `applied`. `None` if they are invalid.
pub(in crate::node::kv) fn decode_sections(
    mut bytes: &[u8],
    applied: Index,
) -> Option<(Tokens, Queues, Versions)> {
    let mut tokens = Tokens::default();
    let mut queues = Queues::default();
    let mut versions = Versions::default();
    for section in SECTIONS {
        let Some((content, rest)) = split_section(bytes, section) else { continue };
        bytes = rest;

        let is_valid = match section {
            Section::Tokens => {
                tokens = Tokens::decode(content, applied)?;
                true
            }
            Section::Waiters => queues.load_waiters(content, applied),
            Section::Grants => queues.load_grants(content, applied),
            Section::History => versions.load_section(content),
            Section::RightsAges => tokens.load_ages(content, applied),
            Section::Losses => versions.load_losses(content, applied),
            Section::TokenLimits => tokens.load_limits(content),
        };
        if !is_valid || content.is_empty() {
            return None;
        }
    }
    if bytes.is_empty() { Some((tokens, queues, versions)) } else { None }
}

/// The content of the section and the bytes after it, if `bytes` begin with that section.
fn split_section(bytes: &[u8], section: Section) -> Option<(&[u8], &[u8])> {
    let (header, rest) = bytes.split_at_checked(SECTION_HEADER_BYTES)?;
    if u64_at(header, 0) != section as u64 {
        return None;
    }
    let length = usize::try_from(u64_at(header, 8)).ok()?;
    rest.split_at_checked(length)
}
