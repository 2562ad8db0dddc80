//! Turns keys into environment variables.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;

use clap::Args;

use crate::client::watch::KeySet;
use crate::common::util::holder_name::is_holder_name;
use crate::tools::deliver::exclude::{Exclude, is_excluded};
use crate::tools::deliver::layers::Layers;
use crate::tools::deliver::prefix::Entry;
use crate::tools::deliver::target::Variables;
use crate::tools::failure::Failure;
use crate::tools::terminal::output::{is_attended, warn};
use crate::tools::terminal::table::{NameList, quoted};

/// The most bytes of one `NAME=value`, with its final zero byte. Linux starts no program with a longer one.
const VARIABLE_BYTES_MAX: usize = 128 << 10;
/// The most bytes of all variables from keys. It is half of what Linux allows for variables and arguments together,
/// with the usual stack size.
const ENVIRONMENT_BYTES_MAX: usize = 1 << 20;
/// The size of the pointer that Linux adds for each variable when it checks the size of the environment.
const POINTER_BYTES: usize = size_of::<usize>();

/// Variables that make the loader, a shell or an interpreter run other code. With them, the right to write a
/// key would be the right to run any program.
const DANGEROUS_NAMES: [&str; 41] = [
    "BASHOPTS",
    "BASH_ENV",
    "CDPATH",
    "CLASSPATH",
    "DOTNET_STARTUP_HOOKS",
    "GCONV_PATH",
    "GLIBC_TUNABLES",
    "HOME",
    "IFS",
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "LOCPATH",
    "LUA_CPATH",
    "LUA_INIT",
    "LUA_PATH",
    "NLSPATH",
    "NODE_OPTIONS",
    "NODE_PATH",
    "OPENSSL_CONF",
    "OPENSSL_ENGINES",
    "OPENSSL_MODULES",
    "PATH",
    "PERLLIB",
    "PHPRC",
    "PHP_INI_SCAN_DIR",
    "PS4",
    "PYTHONBREAKPOINT",
    "PYTHONEXECUTABLE",
    "PYTHONHOME",
    "PYTHONINSPECT",
    "PYTHONPATH",
    "PYTHONPLATLIBDIR",
    "PYTHONPYCACHEPREFIX",
    "PYTHONSTARTUP",
    "PYTHONUSERBASE",
    "PYTHONWARNINGS",
    "RUBYLIB",
    "RUBYOPT",
    "SHELLOPTS",
    "ZDOTDIR",
    "_JAVA_OPTIONS",
];
/// Prefixes that make a variable as dangerous as those in `DANGEROUS_NAMES`. `KEVA_` is among them, because those
/// variables choose the cluster for the command.
const DANGEROUS_BEGINNINGS: [&str; 3] = ["KEVA_", "LD_", "PERL5"];

/// How keys become variables.
#[derive(Args, Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct VariableRules {
    /// Do not say which variables were set already; a key replaces them in any case
    #[arg(long = "override")]
    overrides: bool,

    /// Do not turn names into capitals, for variables such as http_proxy
    #[arg(long)]
    keep_case: bool,

    /// Let a key set this variable, even though it can make the command run other code, as PATH can
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    allow: Vec<String>,

    /// Remove the final newline from each value that has only one line
    #[arg(long)]
    trim: bool,

    /// Leave out these keys, so that a variable that is set keeps its value: a name such as '*.lock', or a path below
    /// the prefix such as deploy/lock; may be repeated
    #[arg(long, value_name = "PATTERN", value_parser = Exclude::parse)]
    exclude: Vec<Exclude>,
}

/// The variables that a set of keys adds to the command's environment, and the warnings about them.
pub(super) struct Environment {
    pub(super) variables: Variables,
    warnings: Vec<String>,
}

impl Environment {
    /// Returns the variables, and prints the warnings that are not in `earlier`. Then `earlier` holds the current ones.
    pub(super) fn with_warnings(self, earlier: &mut Vec<String>) -> Variables {
        for warning in self.warnings.iter().filter(|warning| !earlier.contains(warning)) {
            warn(warning);
        }
        *earlier = self.warnings;
        self.variables
    }
}

impl VariableRules {
    pub(super) fn environment(&self, layers: Layers<'_>, set: &KeySet) -> Result<Environment, Failure> {
        // A key that is left out replaces none of an earlier layer.
        let name_of =
            |entry: &Entry<'_>| if self.leaves_out(entry) { None } else { variable_name(entry, self).ok() };
        let mut entries = layers.merge(set, name_of)?;
        entries.retain(|entry| !self.leaves_out(entry));
        if entries.is_empty() && !layers.may_be_empty {
            let prefix = quoted(&layers.top.0);
            return Err(Failure::no(format!(
                "all keys below {prefix} are locks or excluded; check the prefix and --exclude"
            )));
        }

        let mut warnings = Vec::from_iter(self.handle_line_ends(&mut entries));
        let variables = to_variables(&entries, self)?;
        if !self.overrides {
            warnings.extend(entries.iter().filter_map(|entry| self.describe_replacement(entry)));
        }
        Ok(Environment { variables, warnings })
    }

    /// Whether a key is skipped: it matches `--exclude`, or is a lock whose key gives no valid variable name. The key
    /// of a lock with `--slots` never gives one.
    fn leaves_out(&self, entry: &Entry<'_>) -> bool {
        let is_lock = str::from_utf8(entry.value).is_ok_and(is_holder_name);
        is_excluded(&self.exclude, entry.name) || (is_lock && variable_name(entry, self).is_err())
    }

    /// A note that the key replaces another value of a variable of this process, if it does.
    fn describe_replacement(&self, entry: &Entry<'_>) -> Option<String> {
        let name = variable_name(entry, self).ok()?;
        if env::var_os(&name)?.as_bytes() == entry.value {
            return None;
        }
        Some(format!(
            "the key {} replaces the variable {name}; add --override to confirm, or --exclude /{} to keep the variable",
            quoted(entry.key),
            entry.name
        ))
    }

    /// Removes the final newline of one-line values with `--trim`, or else may return a warning about it. Editors add
    /// such a newline to a file, and `keva push` keeps it.
    fn handle_line_ends(&self, entries: &mut [Entry<'_>]) -> Option<String> {
        let mut untrimmed = NameList::default();
        for entry in entries {
            let Some(line) = entry.value.strip_suffix(b"\n") else { continue };
            if line.contains(&b'\n') {
                continue;
            }
            if self.trim {
                entry.value = line.strip_suffix(b"\r").unwrap_or(line);
            } else if is_attended() {
                untrimmed.add(entry.key);
            }
        }
        let keys = untrimmed.describe("key")?;
        Some(format!("the command gets a final newline in the value of {keys}; --trim removes it"))
    }
}

/// Converts each key to a variable. Fails for an invalid, dangerous or duplicate name, and for values that do not fit.
fn to_variables(entries: &[Entry<'_>], rules: &VariableRules) -> Result<Variables, Failure> {
    let mut variables = Variables::new();
    let mut keys_by_name = BTreeMap::new();
    let mut total_bytes = 0;
    for entry in entries {
        let name = variable_name(entry, rules)?;
        if is_dangerous(&name) && !rules.allow.contains(&name) {
            return Err(entry.failure(&format!(
                "would set {name}, which can make the command run other code; rename the key, or use --allow \
                 {name}"
            )));
        }

        let earlier_key = keys_by_name.insert(name.clone(), entry.key);
        if let Some(other) = earlier_key {
            let problem = format!("and the key {} would both set {name}; rename one of them", quoted(other));
            return Err(entry.failure(&problem));
        }

        total_bytes += checked_size(&name, entry)? + POINTER_BYTES;
        variables.insert(name, OsStr::from_bytes(entry.value).to_owned());
    }

    if total_bytes > ENVIRONMENT_BYTES_MAX {
        return Err(Failure::failed(format!(
            "the variables would have {total_bytes} bytes, and the limit is {ENVIRONMENT_BYTES_MAX}; use a \
             longer prefix, or keva pull"
        )));
    }
    Ok(variables)
}

/// Converts a key to the name of a variable: `db/url` becomes `DB_URL`. The result must have only letters, digits and
/// underscores, because shells drop other variables.
fn variable_name(entry: &Entry<'_>, rules: &VariableRules) -> Result<String, Failure> {
    let mut name = entry.name.replace(['/', '-', '.'], "_");
    if !rules.keep_case {
        name.make_ascii_uppercase();
    }

    let is_word = name.chars().all(|character| character.is_ascii_alphanumeric() || character == '_');
    let begins_well = name.starts_with(|character: char| !character.is_ascii_digit());
    if !is_word || !begins_well {
        return Err(entry.failure(
            "gives no name for a variable; after the prefix, use only ASCII letters, digits and / - . _, and \
             do not begin with a digit",
        ));
    }
    Ok(name)
}

/// Whether a variable with this name can make a program run other code.
pub(crate) fn is_dangerous(name: &str) -> bool {
    DANGEROUS_NAMES.contains(&name) || DANGEROUS_BEGINNINGS.iter().any(|start| name.starts_with(start))
}

/// The bytes of `NAME=value` and its final zero, if a variable can hold the value.
fn checked_size(name: &str, entry: &Entry<'_>) -> Result<usize, Failure> {
    if entry.value.contains(&0) {
        return Err(entry.failure("has a zero byte in its value, which no variable can hold; use keva pull"));
    }

    let bytes = name.len() + entry.value.len() + 2;
    if bytes > VARIABLE_BYTES_MAX {
        return Err(entry.failure(&format!(
            "has {} bytes, and a variable holds {} KiB with its name; use keva pull",
            entry.value.len(),
            VARIABLE_BYTES_MAX >> 10
        )));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(keys: &[&str], value: &[u8], allowed: &[String]) -> Result<Vec<String>, String> {
        let entries = Vec::from_iter(keys.iter().map(|key| Entry::below_app(key, value)));
        let variables =
            to_variables(&entries, &VariableRules { allow: allowed.to_vec(), ..VariableRules::default() })
                .map_err(|failure| failure.to_string())?;
        Ok(variables.into_keys().collect())
    }

    #[track_caller]
    fn assert_refused(keys: &[&str], value: &[u8], part: &str) {
        let reason = names(keys, value, &[]).expect_err("it is refused");
        assert!(reason.contains(part), "{reason}");
    }

    #[test]
    fn keys_become_names() {
        let keys = ["app/db/url", "app/log-level", "app/a.b2", "app/_X", "app/env", "app/db/path"];
        let expected = ["A_B2", "DB_PATH", "DB_URL", "ENV", "LOG_LEVEL", "_X"];
        assert_eq!(names(&keys, b"", &[]).expect("names"), expected);

        for key in ["app/", "app/1x", "app/a=b", "app/a b", "app/ä", "app/$(x)", "app/a\0", "app/a\n"] {
            assert_refused(&[key], b"v", "gives no name");
        }
        assert_refused(
            &["app/db/url", "app/db_url"],
            b"",
            "app/db_url and the key app/db/url would both set",
        );
    }

    #[test]
    fn a_dangerous_name_needs_its_own_permission() {
        for key in ["app/ld/preload", "app/LD_AUDIT", "app/path", "app/node-options", "app/keva.endpoint"] {
            assert_refused(&[key], b"v", "--allow");
        }

        let allowed = [String::from("PATH")];
        assert_eq!(names(&["app/path"], b"", &allowed).expect("names"), ["PATH"]);
        assert!(names(&["app/path", "app/bash_env"], b"", &allowed).is_err());
    }

    #[test]
    fn values_must_fit() {
        assert_refused(&["app/a"], b"x\0", "zero byte");

        let longest = vec![b'x'; VARIABLE_BYTES_MAX - "A=".len() - 1];
        assert!(names(&["app/a"], &longest, &[]).is_ok());
        assert_refused(&["app/ab"], &longest, "128 KiB");

        let keys = ["app/a", "app/b", "app/c", "app/d", "app/e", "app/f", "app/g", "app/h"];
        assert!(names(&keys[1..], &longest, &[]).is_ok());
        assert_refused(&keys, &longest, "the limit is");
    }
}
