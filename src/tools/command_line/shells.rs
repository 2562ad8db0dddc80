//! The scripts of `keva completions`. At each Tab, a script passes the words up to the cursor to that command, and offers
//! the lines that it prints.
//!
//! The script of `clap_complete` for bash does not fit: it splits `host1:8380` into three words, and inserts file names
//! without quotes.

use clap::ValueEnum;

/// Bash replaces only the part of a word after its last `:` or `=`, which it passes as `$2`.
const BASH: &str = r#"_keva() {
    local words word typed kept
    # Without -r, read removes backslashes. The dot keeps an empty last word.
    IFS=$' \t' read -a words <<<"${COMP_LINE:0:COMP_POINT}."
    typed=${words[${#words[@]} - 1]%.}
    words[${#words[@]} - 1]=$typed
    kept=
    if [[ $typed == *[:=]* && $2 != *[:=]* ]]; then kept=${typed%"${typed##*[:=]}"}; fi
    COMPREPLY=()
    while IFS= read -r word; do
        printf -v word %q "${word#"$kept"}"
        COMPREPLY+=("${word/#\\~\//\~/}")
    done < <(keva completions bash -- "${words[@]}" 2>/dev/null)
    if [[ ${#COMPREPLY[@]} == 1 && ${COMPREPLY[0]} == */ ]]; then compopt -o nospace 2>/dev/null; fi
}
complete -F _keva keva
"#;

const ZSH: &str = r#"_keva() {
    local -a found folders others
    found=(${(f)"$(keva completions zsh -- "${(@Q)words[1,CURRENT-1]}" "${(Q)PREFIX}" 2>/dev/null)"})
    # The shell would quote the tilde.
    if compset -P '\~/'; then found=(${found#\~/}); fi
    folders=(${(M)found:#*/})
    others=(${found:#*/})
    _describe folders folders -S '' -- others
}
compdef _keva keva
"#;

const FISH: &str = r"complete --command keva --erase
complete --command keva --no-files --keep-order --arguments '(keva completions fish -- \
    (commandline --current-process --tokenize --cut-at-cursor) (commandline --current-token --cut-at-cursor) 2>/dev/null)'
";

/// The shells for which there is a completion script.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum Shell {
    Bash,
    Zsh,
    Fish,
}

impl Shell {
    pub(super) fn script(self) -> &'static str {
        match self {
            Shell::Bash => BASH,
            Shell::Zsh => ZSH,
            Shell::Fish => FISH,
        }
    }

    /// The line that offers a word to the script, with its description if the shell shows one.
    pub(super) fn line(self, word: &str, description: Option<&str>) -> String {
        let for_zsh = || word.replace('\\', r"\\").replace(':', r"\:");
        match (self, description) {
            (Shell::Bash, _) | (Shell::Fish, None) => format!("{word}\n"),
            (Shell::Fish, Some(description)) => format!("{word}\t{description}\n"),
            (Shell::Zsh, None) => format!("{}\n", for_zsh()),
            (Shell::Zsh, Some(description)) => {
                format!("{}:{}\n", for_zsh(), description.trim_end_matches('/'))
            }
        }
    }
}
