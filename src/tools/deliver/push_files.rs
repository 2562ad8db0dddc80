//! Reads the files of a push, and leaves out those that must not become keys.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::client::watch::SET_BYTES_MAX;
use crate::common::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::node::storage::names::is_node_file;
use crate::tools::bulk::existing::ExistingKeys;
use crate::tools::deliver::directory::{
    Directory, Kind, LOST_AND_FOUND, ReadFile, Tree, is_foreign, is_temporary, mode_of,
};
use crate::tools::deliver::exclude::{Exclude, without_root};
use crate::tools::deliver::file_reader::FileReader;
use crate::tools::deliver::prefix::Prefix;
use crate::tools::deliver::push_link::{SourceFile, read_target};
use crate::tools::failure::Failure;
use crate::tools::mistakes::files::{
    Credential, CredentialFinder, READ_BY_OTHERS, describe_special_directory,
};
use crate::tools::mistakes::force::refusal;
use crate::tools::mistakes::names::closest;
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::{NameList, quoted};

/// Which files become which keys.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(super) struct FileSelection {
    /// The directory with the files
    directory: PathBuf,

    /// The files become keys that begin with this prefix and a slash
    #[arg(value_parser = Prefix::parse)]
    pub(super) prefix: Prefix,

    /// Leave out these files and folders, and keep their keys: a name such as '*.key', or a path such as
    /// tls/old; may be repeated
    #[arg(long, value_name = "PATTERN", value_parser = Exclude::parse)]
    exclude: Vec<Exclude>,

    /// Push the files that symbolic links lead to, even those outside the directory
    #[arg(long)]
    follow_links: bool,

    /// Also push the cluster's secret, access files and the data of a node
    #[arg(long)]
    include_secrets: bool,
}

/// The files of a push, by key.
#[derive(Default)]
pub(super) struct Files {
    pub(super) contents: BTreeMap<String, Vec<u8>>,
    /// The keys of the files that were left out because they hold credentials.
    withheld: BTreeSet<String>,
    /// The keys of the pushed files that not all users can read.
    private: BTreeSet<String>,
    /// The excluded paths, without the content of excluded folders.
    excluded: Vec<PathBuf>,
}

impl FileSelection {
    /// Describes the mistake if the directory belongs to the system, or is a user's home.
    pub(super) fn special_directory(&self) -> Option<String> {
        let description = describe_special_directory(&self.directory)?;
        Some(format!("{} is {description}; is a variable empty?", quoted(&self.directory.to_string_lossy())))
    }

    pub(super) fn read(&self, finder: &CredentialFinder) -> Result<Files, Failure> {
        let shown = quoted(&self.directory.to_string_lossy());
        let directory = Directory::open(&self.directory).map_err(|error| {
            Failure::usage(format!(
                "cannot read the directory {shown}: {error}; name the directory first, then the prefix"
            ))
        })?;

        let mut reader = FileReader::new(&directory);
        let mut files = Files::default();
        let mut confidential = NameList::default();
        let mut total_bytes = 0;
        for (path, kind) in self.scan(&directory)? {
            if self.is_excluded(&path) {
                files.excluded.push(path);
                continue;
            }
            if kind == Kind::Folder || is_foreign(&path) || is_temporary(&path) {
                continue;
            }

            let (key, source) = self.read_file(&mut reader, &path, kind)?;
            total_bytes += key.len() + source.content.len();
            if total_bytes > SET_BYTES_MAX {
                let size = SET_BYTES_MAX >> 30;
                return Err(Failure::failed(format!(
                    "{shown} has more than {size} GiB; name another directory"
                )));
            }

            let credential = recognize(finder, &directory.full_path(&path), &source);
            if let Some(own @ (Credential::Secret | Credential::OwnAccessFile)) = credential
                && !self.include_secrets
            {
                let file = directory.shown(&path);
                warn(&format!("leaving out {file}, which is {}; --include-secrets pushes it", own.text()));
                files.withheld.insert(key);
                continue;
            }
            if credential == Some(Credential::OtherAccessFile) || is_node_file(&source.path) {
                confidential.add(&path.to_string_lossy());
            } else if source.mode & READ_BY_OTHERS == 0 {
                files.private.insert(key.clone());
            }
            files.contents.insert(key, source.content);
        }

        if let Some(names) = confidential.describe("file")
            && !self.include_secrets
        {
            let suspicion = format!(
                "tokens or the data of a node are in {names} of {shown}, and every reader of the prefix would \
                 get them; move such files away, or use --exclude"
            );
            return Err(refusal(suspicion, "--include-secrets"));
        }
        if files.contents.is_empty() {
            let advice = "to delete keys, use keva rm --prefix";
            return Err(Failure::failed(format!(
                "{shown} has no files to push, so nothing was changed; {advice}"
            )));
        }
        Ok(files)
    }

    fn scan(&self, directory: &Directory) -> Result<Tree, Failure> {
        let mut tree = directory.scan(|folder| {
            let is_of_volume =
                folder.ends_with(LOST_AND_FOUND) && fs::read_dir(directory.full_path(folder)).is_err();
            !is_of_volume && !self.is_excluded(folder)
        })?;
        if let Some(cache) = directory.own_cache() {
            tree.retain(|path, _| !path.starts_with(&cache));
        }
        Ok(tree)
    }

    /// Reads one file, and returns its key and its content. Fails if the file cannot become a key.
    fn read_file(
        &self,
        reader: &mut FileReader<'_>,
        path: &Path,
        kind: Kind,
    ) -> Result<(String, SourceFile), Failure> {
        let directory = reader.directory;
        let refuse = |problem: &str| Err(Failure::failed(format!("{} {problem}", directory.shown(path))));
        // A link in a checked-out repository could publish any file of this host.
        if kind == Kind::Link && !self.follow_links {
            return refuse("is a symbolic link; replace it with a file, or use --exclude or --follow-links");
        }
        if !matches!(kind, Kind::File | Kind::Link) {
            return refuse(&format!("is {}; replace it with a file, or use --exclude", kind.text()));
        }
        let Some(name) = path.to_str() else { return refuse("has a name that is not UTF-8; rename it") };

        let key = format!("{}{name}", self.prefix.0);
        if key.len() > KEY_BYTES_MAX {
            return refuse(&format!("would have a key of more than {KEY_BYTES_MAX} bytes; shorten its path"));
        }

        let full_path = directory.full_path(path);
        let source = if kind == Kind::Link {
            match read_target(&full_path, VALUE_BYTES_MAX) {
                Ok(target) => target,
                Err(problem) => return refuse(&problem),
            }
        } else {
            let ReadFile { content, metadata } = reader.read(path, VALUE_BYTES_MAX)?;
            SourceFile { path: full_path, content, mode: mode_of(&metadata) }
        };
        if source.content.len() > VALUE_BYTES_MAX {
            return refuse(&format!(
                "is larger than a value can be ({} MiB); remove it, or use --exclude",
                VALUE_BYTES_MAX >> 20
            ));
        }
        Ok((key, source))
    }

    fn is_excluded(&self, path: &Path) -> bool {
        self.exclude.iter().any(|exclude| exclude.matches(path))
    }

    fn name_of<'a>(&self, key: &'a str) -> &'a str {
        key.strip_prefix(&self.prefix.0).unwrap_or(key)
    }

    /// Whether the key has no file and is not excluded, so that `--delete` removes it.
    pub(super) fn has_no_file(&self, key: &str, files: &Files) -> bool {
        let has_file = files.contents.contains_key(key) || files.withheld.contains(key);
        !has_file && !self.is_excluded(Path::new(self.name_of(key)))
    }

    /// Describes the `--exclude` patterns that match nothing, and look like a mistake. Such a pattern publishes the file
    /// that it should have left out. Any other pattern that matches nothing is a precaution.
    pub(super) fn mistyped_patterns(&self, files: &Files, existing: &ExistingKeys) -> Vec<String> {
        let mut suspicions = Vec::new();
        for exclude in &self.exclude {
            let matches_file = files.excluded.iter().any(|path| exclude.matches(path));
            let matches_key = existing.keys.keys().any(|key| exclude.matches(Path::new(self.name_of(key))));
            if matches_file || matches_key {
                continue;
            }
            if let Some(meant) = self.meant_by(exclude, files, existing) {
                suspicions.push(format!(
                    "--exclude {} matches no path within the directory; did you mean {}?",
                    quoted(&exclude.text),
                    quoted(meant)
                ));
            }
        }
        suspicions
    }

    /// The pushed file or folder that a pattern without matches is probably meant for. A similar name counts only if it
    /// would publish a secret: if a hidden or private file would become a new key.
    fn meant_by<'a>(&self, exclude: &Exclude, files: &'a Files, existing: &ExistingKeys) -> Option<&'a str> {
        let mut paths = files.contents.keys().map(|key| self.name_of(key));
        // The pattern may begin with the directory's own path.
        let directory = self.directory.to_string_lossy();
        let directory = Path::new(without_root(&directory));
        if exclude.is_path()
            && let Some(path) = paths.find(|path| exclude.matches(&directory.join(path)))
        {
            return Some(path);
        }
        if exclude.has_wildcard() {
            return None;
        }

        let typed = without_root(exclude.text.trim_end_matches('/'));
        let mut candidates = Vec::new();
        for key in files.contents.keys().filter(|key| !existing.keys.contains_key(*key)) {
            // A pattern such as `.env` is meant for a hidden name, and never for `env`.
            let is_private = files.private.contains(key) && !is_hidden(typed);
            let paths = Path::new(self.name_of(key)).ancestors().filter_map(Path::to_str);
            for path in paths.filter(|path| is_private || is_hidden(path)) {
                candidates.push(if exclude.is_path() { path } else { last_name(path) });
            }
        }
        closest(typed, candidates)
    }
}

fn last_name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

fn is_hidden(path: &str) -> bool {
    last_name(path).starts_with('.')
}

/// Finds out whether a file holds credentials. For a link, both its own name and its target's name can show that.
fn recognize(finder: &CredentialFinder, path: &Path, source: &SourceFile) -> Option<Credential> {
    let credential = finder.recognize(path, &source.content);
    if credential.is_some() || source.path == path {
        return credential;
    }
    finder.recognize(&source.path, &source.content)
}

impl Files {
    /// Warns of keys with confidential content, which every reader of the prefix gets. A private file is named only at
    /// its first push, so that the renewal of a certificate is silent.
    pub(super) fn warn_of_readers(&self, existing: &ExistingKeys) {
        for key in &self.withheld {
            if existing.keys.contains_key(key) {
                let key = quoted(key);
                warn(&format!(
                    "the key {key} exists already, and stays; to delete it: keva rm {key} --forget"
                ));
            }
        }

        let mut created = NameList::default();
        for key in &self.private {
            if !existing.keys.contains_key(key) {
                created.add(key);
            }
        }
        if let Some(keys) = created.describe("key") {
            warn(&format!("private files are in {keys}, and every reader of the prefix gets them"));
        }
    }
}
