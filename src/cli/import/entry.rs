//! What the readers of all formats return: keys with their values, and what else the file says about them.

/// Most keys of a file. Each takes some hundred bytes of memory, however short its line is.
pub(super) const ENTRIES_MAX: usize = 1_000_000;

/// Refuses a file that has at least this many keys, if they are too many.
pub(super) fn check_count(count: usize) -> Result<(), String> {
    if count > ENTRIES_MAX {
        return Err(format!("it has more than {ENTRIES_MAX} keys; import one prefix at a time"));
    }
    Ok(())
}

/// One key of the file.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Entry {
    pub(super) key: String,
    pub(super) value: Vec<u8>,
    pub(super) expiry: Expiry,
    /// Consul's flags are not zero. Keva has no place for them.
    pub(super) has_flags: bool,
    /// The value of a `.env` file has what a shell would replace, such as `$HOME`.
    pub(super) has_substitution: bool,
    pub(super) doubt: Option<Doubt>,
}

/// Why a value may not be what its author meant.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Doubt {
    ContinuedLine,
    JavaEscape,
    IniComment,
    DroppedBackslash,
    CommentInValue,
    NoSeparator,
    KeptQuotes,
    Null,
    DashInReference,
}

impl Doubt {
    /// Follows a list of keys.
    pub(super) fn text(self) -> &'static str {
        match self {
            Doubt::ContinuedLine => {
                "had a backslash at the end of the line: it stays, and the next line is not joined. Write \
                 the value in one line, or use --format properties"
            }
            Doubt::JavaEscape => {
                "had an escape of a .properties file: that stays as it is written; use --format properties"
            }
            Doubt::IniComment => {
                "had a ; after a space, like a comment of an INI file: that stays in the value. Delete the comment, or \
                 put quotes around the value"
            }
            Doubt::DroppedBackslash => "had a single backslash, which Java drops; --format env keeps it",
            Doubt::CommentInValue => {
                "had a # in the value, which Java keeps; with --format env, it begins a comment"
            }
            Doubt::NoSeparator => "had no = after the name: Java takes the first word of the line for it",
            Doubt::KeptQuotes => "had quotes around the value, which Java keeps; --format env removes them",
            Doubt::Null => "had null as the value: it is imported as an empty value",
            Doubt::DashInReference => {
                "had ${name-text}, which was read as a name and its default. Write ${name:-text} for that; \
                 a name with a dash must be defined in an earlier line"
            }
        }
    }
}

/// When a key would have been deleted where it comes from.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) enum Expiry {
    #[default]
    Never,
    /// After this many seconds.
    After(u64),
    /// With a lease of etcd or a session of Consul. The file does not say how long that lasts.
    Leased,
}
