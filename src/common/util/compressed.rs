//! Texts that `src/build` has compressed, to keep the program small.

use std::sync::OnceLock;

use miniz_oxide::inflate::decompress_to_vec_with_limit;

/// The maximum number of bytes of a text after decompression. It bounds how long the first use of a text can block the
/// poll loop.
const TEXT_BYTES_MAX: usize = 1 << 20;

/// A text that takes memory only after its first use.
#[derive(Debug)]
pub(crate) struct CompressedText {
    deflated: &'static [u8],
    text: OnceLock<Box<str>>,
}

/// The [`CompressedText`] that `src/build` has written under a name, which may be given in parts.
macro_rules! compressed_text {
    ($($name:literal),+) => {
        $crate::common::util::compressed::CompressedText::new(include_bytes!(concat!(
            env!("OUT_DIR"),
            "/",
            $($name),+,
            ".deflate"
        )))
    };
}
pub(crate) use compressed_text;

impl CompressedText {
    pub(crate) const fn new(deflated: &'static [u8]) -> CompressedText {
        CompressedText { deflated, text: OnceLock::new() }
    }

    /// The text. It is kept, so that repeated requests cannot keep a node busy with decompression.
    pub(crate) fn get(&self) -> &str {
        self.text.get_or_init(|| self.decompress().into_boxed_str())
    }

    /// Decompresses the text without caching it, for a caller that keeps it in another form.
    pub(crate) fn decompress(&self) -> String {
        let bytes = decompress_to_vec_with_limit(self.deflated, TEXT_BYTES_MAX);
        let bytes = bytes.expect("the tests read each text, so none is too long");
        String::from_utf8(bytes).expect("the build script compresses only text")
    }
}
