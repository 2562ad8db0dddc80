//! Tells the user what keeps a long-running command from its work.

use crate::common::util::credentials::hide_credentials;
use crate::common::util::text::for_terminal;
use crate::tools::process::output_tail::OUTPUT_BYTES_MAX;
use crate::tools::terminal::output::warn;

/// Prints warnings, but skips one that only repeats the last.
#[derive(Default)]
pub(super) struct Warnings {
    last: Option<String>,
}

impl Warnings {
    pub(super) fn warn(&mut self, text: String) {
        if self.last.as_ref() != Some(&text) {
            warn(&text);
        }
        self.last = Some(text);
    }

    /// Forgets the last warning, so that it is printed again if its cause returns.
    pub(super) fn clear(&mut self) {
        self.last = None;
    }
}

/// Shortens and escapes text from another host or program, and hides credentials in it. The result is one line, which
/// can neither control the terminal nor pose as a message of keva.
pub(super) fn one_line(text: &str) -> String {
    let text = &text[..text.floor_char_boundary(OUTPUT_BYTES_MAX)];
    for_terminal(&hide_credentials(text)).replace('\r', "\\r").replace('\n', "\\n")
}

/// A message, and below it the end of a failed command's output. It has no final line end.
pub(super) fn with_output(message: &str, output: &str) -> String {
    let end = &output[output.ceil_char_boundary(output.len().saturating_sub(OUTPUT_BYTES_MAX))..];
    let mut text = message.to_owned();
    for line in end.trim_end().lines() {
        text += &format!("\n    {}", one_line(line));
    }
    text
}
