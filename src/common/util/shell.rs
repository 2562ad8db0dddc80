//! Text for the command lines that messages propose.

/// Quotes text so that a shell reads it as one word, and runs nothing in it.
pub(crate) fn shell_word(text: &str) -> String {
    let is_harmless = |character: char| character.is_alphanumeric() || "/._-:".contains(character);
    if text.chars().all(is_harmless) {
        return text.to_owned();
    }
    if !text.contains(char::is_control) {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }

    let mut word = String::from("$'");
    for byte in text.bytes() {
        if is_harmless(char::from(byte)) && byte.is_ascii() {
            word.push(char::from(byte));
        } else {
            word += &format!("\\x{byte:02x}");
        }
    }
    word + "'"
}
