//! `keva pull --template`: makes one file of many keys.
//!
//! The template is a local file of the operator, but any writer of the prefix chooses the values. So a value
//! is printed only if it cannot add a directive to the file, and no message quotes one.
//!
//! The newline after a `{% %}` tag is dropped, unless the tag ends with `+%}`.

mod addresses;
mod errors;
mod filters;
mod invalid_json;
mod newlines;
mod printing;
#[cfg(test)]
mod tests;
mod warning;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use minijinja::syntax::SyntaxConfig;
use minijinja::{AutoEscape, Environment, Error, UndefinedBehavior, Value, context};

use crate::common::secrets::sha256_base64;
use crate::common::util::text::decode_lines;
use crate::tools::deliver::prefix::Entry;
use crate::tools::deliver::template::addresses::{is_address, skipped_keys};
use crate::tools::deliver::template::errors::{describe, describe_rendering};
use crate::tools::deliver::template::filters::{add_filters, join_printably};
use crate::tools::deliver::template::invalid_json::json_warnings;
use crate::tools::deliver::template::newlines::add_newline_warnings;
use crate::tools::deliver::template::printing::{print_value, print_value_or_comma, unprintable};
use crate::tools::deliver::template::warning::Warning;
use crate::tools::failure::Failure;
use crate::tools::process::worker::with_stack;
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::quoted;

const EXTENSIONS: [&str; 3] = [".j2", ".jinja", ".jinja2"];
/// The largest template file. This also bounds how deeply its expressions and lists nest.
const TEMPLATE_BYTES_MAX: usize = 128 << 10;
/// The largest file that a template may produce.
const OUTPUT_BYTES_MAX: usize = 16 << 20;
/// The work limit for one run of a template. Each instruction takes one unit, and so do 64 bytes of data, so this
/// bounds both time and memory. It is enough for a list of 5,000 servers.
const FUEL: u64 = 1_000_000;
/// The deepest nesting of loops and `with` blocks, including recursive loops.
const DEPTH_MAX: usize = 100;
/// The smallest stack of the thread that runs a template. The engine recurses for each operator of an expression, so
/// its stack grows with the template. Only the pages that it touches take memory, but all count against `ulimit -v`.
const STACK_BYTES_MIN: usize = 16 << 20;
const STACK_BYTES_PER_BYTE: usize = 1 << 10;

/// A compiled template.
pub(super) struct Template {
    environment: Environment<'static>,
    /// The path, as messages show it.
    shown: String,
    file_name: String,
    pub(super) source_hash: String,
    stack_bytes: usize,
    /// The warnings from the last rendering, kept so that they are not printed again.
    warnings: RefCell<BTreeSet<Warning>>,
}

impl Template {
    pub(super) fn load(path: &Path, host_name: &str) -> Result<Template, Failure> {
        let shown = quoted(&path.to_string_lossy());
        let Some(file_name) = name_of_result(path) else {
            return Err(Failure::usage(format!(
                "the template {shown} is not named NAME.j2, NAME.jinja or NAME.jinja2; rename it, for \
                 example to web.conf.j2 for the file web.conf"
            )));
        };
        let source = read_source(path, &shown)?;
        let source_hash = sha256_base64(source.as_bytes());
        let stack_bytes = STACK_BYTES_MIN + source.len() * STACK_BYTES_PER_BYTE;

        let mut environment = new_environment();
        environment.add_global("keva", context! { host => host_name });
        let compiled =
            with_stack(stack_bytes, || environment.add_template_owned(file_name.to_owned(), source))?;
        if let Err(error) = compiled {
            return Err(Failure::usage(describe(&shown, &error)));
        }
        Ok(Template {
            environment,
            shown,
            file_name: file_name.to_owned(),
            source_hash,
            stack_bytes,
            warnings: RefCell::default(),
        })
    }

    /// The name of the file that the template makes.
    pub(super) fn file_name(&self) -> &str {
        &self.file_name
    }

    /// Renders the template with these keys, prints any new warnings, and returns the content of the file. If
    /// `is_known` says that the user has this content already, final newlines are taken as intended.
    pub(super) fn render(
        &self,
        entries: &[Entry<'_>],
        is_known: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Vec<u8>, Failure> {
        let Template { environment, file_name, shown, .. } = self;
        let template = environment.get_template(file_name).expect("it was added");
        let source = template.source();
        // An error has values of any depth, so it must be dropped on the large stack too.
        let rendered = with_stack(self.stack_bytes, || {
            render(environment, file_name, entries)
                .map_err(|error| describe_rendering(shown, source, &error, entries))
        })?;
        let Rendered { text, mut warnings } = rendered.map_err(Failure::failed)?;

        if text.len() > OUTPUT_BYTES_MAX {
            return Err(Failure::failed(format!(
                "{}: the result is longer than {} MiB; print less, or use a prefix with fewer keys",
                self.shown,
                OUTPUT_BYTES_MAX >> 20
            )));
        }
        if !is_known(text.as_bytes()) {
            self.find_final_newlines(&mut warnings, entries);
        }
        self.warn_once(warnings);
        Ok(text.into_bytes())
    }

    /// Adds a warning for each value whose final newline matters.
    fn find_final_newlines(&self, warnings: &mut BTreeSet<Warning>, entries: &[Entry<'_>]) {
        let Template { environment, file_name, .. } = self;
        let earlier = self.warnings.borrow().clone();
        // The result is valid even if no thread can start for this search.
        let _ = with_stack(self.stack_bytes, || {
            let text_of = |entries: &[Entry<'_>]| Some(render(environment, file_name, entries).ok()?.text);
            add_newline_warnings(warnings, &earlier, entries, &text_of);
        });
    }

    /// Prints the `warnings` that the last rendering did not have.
    fn warn_once(&self, warnings: BTreeSet<Warning>) {
        for warning in warnings.difference(&self.warnings.take()) {
            warn(&warning.message(&self.shown));
        }
        self.warnings.replace(warnings);
    }
}

struct Rendered {
    text: String,
    warnings: BTreeSet<Warning>,
}

/// Renders a template. If it refuses to print a value, a second run also allows commas and spaces as separators.
///
/// The first run does not allow them, because the result of `join` is then marked as safe. That makes later filters
/// check their arguments, which would break some templates that otherwise work.
fn render(environment: &Environment<'_>, name: &str, entries: &[Entry<'_>]) -> Result<Rendered, Error> {
    match render_once(environment, name, entries) {
        Err(error) if unprintable(&error).is_some() => {}
        result => return result,
    }
    let mut with_separators = environment.clone();
    with_separators.set_formatter(print_value_or_comma);
    with_separators.add_filter("join", join_printably);
    render_once(&with_separators, name, entries)
}

fn render_once(environment: &Environment<'_>, name: &str, entries: &[Entry<'_>]) -> Result<Rendered, Error> {
    let keys = Value::from_pairs(entries.iter().map(|entry| (entry.name, value_of(entry))));
    let result = environment.get_template(name)?.render_captured(context! { keys })?;
    let mut warnings = json_warnings(result.state(), entries);
    warnings.extend(
        skipped_keys(result.state(), result.output(), entries).into_iter().map(Warning::SkippedServer),
    );
    Ok(Rendered { warnings, text: result.into_output() })
}

fn name_of_result(path: &Path) -> Option<&str> {
    let name = path.file_name()?.to_str()?;
    let result = EXTENSIONS.iter().find_map(|extension| name.strip_suffix(extension))?;
    if matches!(result, "" | "." | "..") {
        return None;
    }
    Some(result)
}

/// Reads a template file as text, and converts CRLF line ends to LF.
fn read_source(path: &Path, shown: &str) -> Result<String, Failure> {
    let bytes = read_bytes(path)
        .map_err(|error| Failure::usage(format!("cannot read the template {shown}: {error}")))?;
    if bytes.len() > TEMPLATE_BYTES_MAX {
        return Err(Failure::usage(format!(
            "the template {shown} is longer than {} KiB; split it into several templates",
            TEMPLATE_BYTES_MAX >> 10
        )));
    }

    let text = decode_lines(&bytes).map_err(|error| Failure::usage(format!("{shown}{error}")))?;
    Ok(text.replace("\r\n", "\n"))
}

fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(TEMPLATE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn new_environment() -> Environment<'static> {
    let mut syntax = SyntaxConfig::builder();
    syntax.trim_blocks(true).lstrip_blocks(true).keep_trailing_newline(true);

    let mut environment = Environment::new();
    environment.set_syntax(syntax.build().expect("the delimiters are the default ones"));
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment.set_fuel(Some(FUEL));
    environment.set_recursion_limit(DEPTH_MAX);
    // In this mode, the engine calls the formatter also for a value that it joins to a safe text.
    environment.set_auto_escape_callback(|_| AutoEscape::Custom("plain".into()));
    environment.set_formatter(print_value);
    // An error then knows the undefined name. It also has the values, so it is never printed as a whole.
    environment.set_debug(true);
    add_filters(&mut environment);
    environment.add_test("address", is_address);
    // A namespace can contain itself, and the engine would follow that until the stack overflows.
    environment.remove_global("namespace");
    environment
}

/// Converts a key's value for the template. Invalid UTF-8 is an error only where it is printed, so that a template can
/// skip such a value.
fn value_of(entry: &Entry<'_>) -> Value {
    Value::from(String::from_utf8_lossy(entry.value))
}
