//! Joins the modules of a client package into the one file that the manual shows. It is a part of the build script.
//!
//! The file has the first comment of the package's entry file, the imports from the standard library, and then the
//! modules with the rest of the entry file. The modules import each other's items by name, so those imports are left out.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

/// The modules for Python. Each comes after those that it needs while it is loaded.
const PYTHON_MODULES: &[&str] = &[
    "_limits.py",
    "_clock.py",
    "_types.py",
    "_errors.py",
    "_threads.py",
    "_encoding.py",
    "_shared.py",
    "_call.py",
    "_reply.py",
    "_connection.py",
    "_pool.py",
    "_attempt.py",
    "_exchange.py",
    "_access_file.py",
    "_lock.py",
    "_hold.py",
    "_watch.py",
    "_snapshot.py",
    "_typed_reads.py",
    "_cache.py",
    "_fallback.py",
    "_mapping.py",
    "_client.py",
];

/// The modules for Node.js, in the same kind of order.
const NODE_MODULES: &[&str] = &[
    "lib/limits.mjs",
    "lib/clock.mjs",
    "lib/errors.mjs",
    "lib/encoding.mjs",
    "lib/shared.mjs",
    "lib/call.mjs",
    "lib/reply.mjs",
    "lib/transfer.mjs",
    "lib/queue.mjs",
    "lib/attempt.mjs",
    "lib/exchange.mjs",
    "lib/session.mjs",
    "lib/access-file.mjs",
    "lib/lock.mjs",
    "lib/hold.mjs",
    "lib/watch.mjs",
    "lib/typed-reads.mjs",
    "lib/cache.mjs",
    "lib/fallback.mjs",
    "lib/mapping.mjs",
    "lib/client.mjs",
];

/// The package with this entry file, as a block of code in Markdown.
pub(crate) fn code_block(entry: &Path) -> io::Result<String> {
    let is_python = entry.extension().is_some_and(|extension| extension == "py");
    let language = if is_python { Language::Python } else { Language::JavaScript };
    let entry_source = fs::read_to_string(entry)?;
    let (header, entry_code) = entry_source.split_once("\n\n").expect("the entry file begins with a comment");

    let mut imports = Imports::default();
    let mut sections = Vec::new();
    for module in language.modules() {
        let source = fs::read_to_string(entry.with_file_name(module))?;
        let (comment, code) = language.split_comment(&source);
        let code = imports.take_from(code, language);
        sections.push(language.section(module, &format!("{comment}{code}")));
    }
    let public = language.section("the public names", &imports.take_from(entry_code, language));
    match language {
        // Python needs the definitions first.
        Language::Python => sections.push(public),
        // At the end of the file, TypeScript would copy the comments with the types into its declarations.
        Language::JavaScript => sections.insert(0, public),
    }

    let fence = if is_python { "python" } else { "js" };
    Ok(format!("```{fence}\n{header}\n\n{}{}```", imports.to_code(language), sections.concat()))
}

#[derive(Clone, Copy)]
enum Language {
    Python,
    JavaScript,
}

impl Language {
    fn modules(self) -> &'static [&'static str] {
        match self {
            Language::Python => PYTHON_MODULES,
            Language::JavaScript => NODE_MODULES,
        }
    }

    /// Splits a module after its first comment.
    fn split_comment(self, source: &str) -> (&str, &str) {
        let end = match self {
            Language::Python => "\"\"\"\n\n",
            Language::JavaScript => "\n\n",
        };
        source.split_at(source.find(end).expect("a module begins with a comment") + end.len())
    }

    fn section(self, title: &str, code: &str) -> String {
        match self {
            Language::Python => format!("\n\n# ---- {title} ----\n{code}"),
            Language::JavaScript => format!("\n// ---- {title} ----\n{code}"),
        }
    }

    /// Splits an import of named items into the module and the list of names.
    fn split_import(self, statement: &str) -> Option<(&str, &str)> {
        match self {
            Language::Python => {
                let (module, names) = statement.strip_prefix("from ")?.split_once(" import ")?;
                Some((module, names.trim_matches(['(', ')'])))
            }
            Language::JavaScript => {
                let (names, module) = statement.strip_prefix("import {")?.split_once("} from ")?;
                Some((module.trim_matches(['"', ';']), names))
            }
        }
    }
}

/// What the modules import from the standard library.
#[derive(Default)]
struct Imports {
    /// The statements that import a whole module.
    whole: BTreeSet<String>,
    /// The imported names of each module.
    named: BTreeMap<String, BTreeSet<String>>,
}

impl Imports {
    /// Records the imports with which the code begins, and returns the rest of it.
    fn take_from(&mut self, code: &str, language: Language) -> String {
        let mut lines = code.lines().peekable();
        while let Some(line) = lines.next_if(|line| is_import(line) || is_skipped(line)) {
            if is_skipped(line) {
                continue;
            }
            let mut statement = line.trim_start().to_owned();
            while statement.matches(['(', '{']).count() > statement.matches([')', '}']).count() {
                statement += lines.next().expect("the list of names ends");
            }
            self.add(&statement, language);
        }
        lines.map(|line| without_export(line) + "\n").collect()
    }

    fn add(&mut self, statement: &str, language: Language) {
        let Some((module, names)) = language.split_import(statement) else {
            self.whole.insert(statement.to_owned());
            return;
        };
        if module.starts_with('.') {
            return;
        }
        for name in names.split(',').map(str::trim) {
            if !name.is_empty() && name != "TYPE_CHECKING" {
                self.named.entry(module.to_owned()).or_default().insert(name.to_owned());
            }
        }
    }

    /// The statements. Those with names come first, because Python requires `__future__` at the top.
    fn to_code(&self, language: Language) -> String {
        let mut statements = Vec::new();
        for (module, names) in &self.named {
            let names = Vec::from_iter(names.iter().map(String::as_str)).join(", ");
            statements.push(match language {
                Language::Python => format!("from {module} import {names}"),
                Language::JavaScript => format!("import {{ {names} }} from \"{module}\";"),
            });
        }
        statements.extend(self.whole.iter().cloned());
        statements.join("\n") + "\n"
    }
}

fn is_import(line: &str) -> bool {
    line.starts_with("import ") || line.trim_start().starts_with("from ")
}

/// Whether a line among the imports is empty, or only for a type checker.
fn is_skipped(line: &str) -> bool {
    line.is_empty() || line == "if TYPE_CHECKING:" || line.starts_with("/** @import ")
}

/// Keeps only the exports of the entry file, which no longer come from another file.
fn without_export(line: &str) -> String {
    if line.starts_with("export {")
        && let Some((names, _)) = line.split_once(" from ")
    {
        return format!("{names};");
    }
    line.strip_prefix("export ").unwrap_or(line).to_owned()
}
