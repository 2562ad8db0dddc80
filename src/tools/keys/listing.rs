//! Prints a listing piece by piece, so that it need not fit in memory.

use crate::client::Client;
use crate::client::listing::Listing;
use crate::client::listing_stream::{ListingLine, ListingSink};
use crate::tools::failure::Failure;

/// Turns the keys of a listing into the output of a command.
pub(crate) trait Format {
    type Line: ListingLine;

    /// Appends what comes before the keys. `revision` is that of the first keys.
    fn begin(&mut self, _revision: u64, _out: &mut Vec<u8>) {}

    /// Appends the output for one key. `json` is the object that `fields` were parsed from. If it has the key's value,
    /// that is its last field.
    fn key(&mut self, fields: &Self::Line, json: &str, out: &mut Vec<u8>);

    /// Prints what was appended.
    fn print(&mut self, out: &[u8]) -> Result<(), Failure>;
}

/// Receives the keys of a streamed listing, and prints them in a `Format`.
struct Printer<'a, F> {
    format: &'a mut F,
    /// The output that is not printed yet.
    out: Vec<u8>,
}

/// Prints the keys of one revision, and returns that revision.
pub(crate) fn print_listing(
    client: &mut Client,
    listing: Listing<'_>,
    format: &mut impl Format,
) -> Result<u64, Failure> {
    client.call().stream_keys(listing, &mut Printer { format, out: Vec::new() })
}

impl<F: Format> ListingSink for Printer<'_, F> {
    type Line = F::Line;
    type Error = Failure;

    fn begin(&mut self, revision: u64) {
        self.format.begin(revision, &mut self.out);
    }

    fn key(&mut self, line: F::Line, json: &str) {
        self.format.key(&line, json, &mut self.out);
    }

    fn flush(&mut self) -> Result<(), Failure> {
        self.format.print(&self.out)?;
        self.out.clear();
        Ok(())
    }
}
