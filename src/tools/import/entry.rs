//! What the readers of all formats return: keys with their values, and what else the file says about them.

/// The maximum number of keys of a file. Each takes some hundred bytes of memory, however short its line is.
pub(super) const ENTRIES_MAX: usize = 1_000_000;
/// The maximum depth of nested objects.
pub(super) const DEPTH_MAX: usize = 32;
pub(super) const TOO_DEEP: &str =
    "its objects are nested too deeply for keys; store the file with keva put --file";

/// Fails if `count`, the number of keys read so far, exceeds `ENTRIES_MAX`.
pub(super) fn check_count(count: usize) -> Result<(), String> {
    if count > ENTRIES_MAX {
        return Err(format!("it has more than {ENTRIES_MAX} keys; import one prefix at a time"));
    }
    Ok(())
}

/// Whether a file shows that none of its keys were cut off.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Completeness {
    /// A closing bracket or a closing count follows all keys. The field has the prefixes that the closing counts name.
    Proven(Vec<String>),
    /// It is a file of settings in a format that has no mark at its end, such as `.env`.
    Unmarked,
    /// It is an export whose keys no closing count confirms.
    Unproven,
}

/// One key of the imported file, with its value.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Entry {
    pub(crate) key: String,
    pub(crate) value: Vec<u8>,
    pub(super) content_type: Option<String>,
    /// Whether Keva has exported the key. Only then does a missing content type mean that the key has none.
    pub(super) is_from_keva: bool,
    pub(super) expiry: Expiry,
    /// Whether the key had flags other than zero in Consul. Keva cannot store them.
    pub(super) has_flags: bool,
    /// Whether the value still has something that a shell would replace, such as `$HOME`.
    pub(super) has_substitution: bool,
    pub(super) doubt: Option<Doubt>,
}

impl Entry {
    /// Whether the file has `null` or nothing in place of the value.
    pub(crate) fn is_null(&self) -> bool {
        self.doubt == Some(Doubt::Null)
    }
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
    /// Whether the value may differ from what the file's own program reads. The other doubts only name a rule of the
    /// format.
    pub(super) fn may_be_misread(self) -> bool {
        matches!(self, Doubt::ContinuedLine | Doubt::JavaEscape | Doubt::IniComment | Doubt::DashInReference)
    }

    /// The text of the message, which follows the list of the affected keys.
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

/// When a key would have expired in the store from which it was exported.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) enum Expiry {
    #[default]
    Never,
    /// The key expires after this many seconds.
    After(u64),
    /// The key expires with a lease of etcd or a session of Consul. The file does not say how long that lasts.
    Leased,
}
