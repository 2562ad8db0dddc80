//! Which files a set of keys gives: one for each key, or one for each template.

use std::cell::RefCell;
use std::fs;
use std::io::{IsTerminal as _, stderr};

use crate::client::watch::KeySet;
use crate::common::secrets::sha256_base64;
use crate::tools::deliver::file_names::check_names;
use crate::tools::deliver::prefix::Entry;
use crate::tools::deliver::pull::options::FileOptions;
use crate::tools::deliver::template::Template;
use crate::tools::failure::Failure;
use crate::tools::terminal::table::quoted;

/// Computes the names and the contents of a pull's files from the keys.
pub(super) struct Contents<'a> {
    options: &'a FileOptions,
    host_name: String,
    templates: RefCell<Vec<Template>>,
}

impl<'a> Contents<'a> {
    /// Reads the templates.
    pub(super) fn new(options: &'a FileOptions, host_name: &str) -> Result<Contents<'a>, Failure> {
        let mut templates: Vec<Template> = Vec::new();
        for path in &options.templates {
            let template = Template::load(path, host_name)?;
            if templates.iter().any(|other| other.file_name() == template.file_name()) {
                let name = quoted(template.file_name());
                return Err(Failure::usage(format!("two templates would write {name}; rename one of them")));
            }
            templates.push(template);
        }
        Ok(Contents { options, host_name: host_name.to_owned(), templates: RefCell::new(templates) })
    }

    /// Reads the templates again. If one of them cannot be loaded, the old ones stay in use.
    pub(super) fn reload(&self) {
        if let Ok(newer) = Contents::new(self.options, &self.host_name) {
            self.templates.swap(&newer.templates);
        }
    }

    /// A hash of the names and sources of all templates, or `None` if there are no templates.
    pub(super) fn templates_hash(&self) -> Option<String> {
        let templates = self.templates.borrow();
        if templates.is_empty() {
            return None;
        }
        let hashes: String =
            templates.iter().flat_map(|template| [template.file_name(), &template.source_hash]).collect();
        Some(sha256_base64(hashes.as_bytes()))
    }

    /// Computes the files for `set`, checks their names, and passes them to `take`, with one entry for each file.
    pub(super) fn with_files<R>(
        &self,
        set: &KeySet,
        take: impl FnOnce(&[Entry<'_>]) -> Result<R, Failure>,
    ) -> Result<R, Failure> {
        let mut keys = self.options.layers().merge(set, |entry| Some(entry.name.to_owned()))?;
        keys.sort_by_key(|entry| entry.name);
        let templates = self.templates.borrow();
        let mut rendered = Vec::new();
        for template in templates.iter() {
            let name = template.file_name();
            rendered.push((name, template.render(&keys, &|content| self.is_routine(name, content))?));
        }

        let mut files = keys;
        if !templates.is_empty() {
            files = rendered.iter().map(|(name, value)| Entry { key: name, name, value }).collect();
        }
        check_names(&files)?;
        take(&files)
    }

    /// Whether a run without `--watch` or a terminal leaves this file as it is. Cron would mail each warning of it.
    fn is_routine(&self, name: &str, content: &[u8]) -> bool {
        if self.options.watch || stderr().is_terminal() {
            return false;
        }
        let path = self.options.directory.join(name);
        let has_size =
            path.symlink_metadata().is_ok_and(|file| file.is_file() && file.len() == content.len() as u64);
        has_size && fs::read(path).is_ok_and(|stored| stored == content)
    }
}
