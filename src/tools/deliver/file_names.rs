//! Decides whether keys can be the files of one directory.

use crate::tools::deliver::directory::{GIT_FOLDER, UNDO_FOLDER, is_temp_name};
use crate::tools::deliver::prefix::Entry;
use crate::tools::failure::Failure;
use crate::tools::terminal::table::quoted;

/// Longest name of a file or a folder on Linux, in bytes.
const NAME_BYTES_MAX: usize = 255;

/// Checks that the name of each key is a path that stays in the directory, and is no other key's folder.
pub(super) fn check_names(entries: &[Entry<'_>]) -> Result<(), Failure> {
    for entry in entries {
        if let Some(problem) = entry.name.split('/').find_map(problem_of_part) {
            return Err(entry.failure(&format!("cannot be a file: {problem}; rename or delete the key")));
        }
    }
    check_folders(entries)
}

/// Like [`check_names`], for keys that have no prefix yet.
pub(in crate::tools) fn check_paths<'a>(paths: impl Iterator<Item = &'a str>) -> Result<(), Failure> {
    check_names(&Vec::from_iter(paths.map(|path| Entry { key: path, name: path, value: &[] })))
}

/// Checks that no key is also the folder of another key, as `a` is for `a/b`.
pub(super) fn check_folders(entries: &[Entry<'_>]) -> Result<(), Failure> {
    let mut sorted: Vec<&Entry<'_>> = entries.iter().collect();
    sorted.sort_unstable_by_key(|entry| entry.name);
    for (position, entry) in sorted.iter().enumerate() {
        let mut longer = sorted[position + 1..].iter().take_while(|later| later.name.starts_with(entry.name));
        if let Some(Entry { key: inner, .. }) =
            longer.find(|later| later.name[entry.name.len()..].starts_with('/'))
        {
            let problem = format!("is also the folder of {}; rename or delete one of them", quoted(inner));
            return Err(entry.failure(&problem));
        }
    }
    Ok(())
}

/// Explains why `part`, the text between two slashes of a key, cannot be a file name. Returns `None` if it can.
fn problem_of_part(part: &str) -> Option<String> {
    if part.is_empty() {
        Some(String::from("it ends with a slash, or has two in a row"))
    } else if part == "." || part == ".." {
        Some(format!("it has the part \"{part}\""))
    } else if part.eq_ignore_ascii_case(GIT_FOLDER)
        || part.eq_ignore_ascii_case(UNDO_FOLDER)
        || is_temp_name(part)
    {
        // Git runs programs that its folder names, and some file systems ignore case.
        Some(format!("keva never writes {part}"))
    } else if part.contains('\0') {
        Some(String::from("it has a zero byte"))
    } else if part.len() > NAME_BYTES_MAX {
        Some(format!("a part of it has more than {NAME_BYTES_MAX} bytes"))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(keys: &[&str]) -> Result<(), String> {
        let entries = Vec::from_iter(keys.iter().map(|key| Entry::below_app(key, b"v")));
        check_names(&entries).map_err(|failure| failure.to_string())
    }

    #[test]
    fn only_names_that_stay_in_the_directory_are_files() {
        let longest = format!("app/a/{}", "x".repeat(NAME_BYTES_MAX));
        assert_eq!(check(&["app/..a", "app/.../b", "app/.gitignore", "app/-\n\\$(x)", &longest]), Ok(()));

        let too_long = longest + "x";
        let outside = ["app/../a", "app/a/../../b", "app/..", "app/./a", "app//etc/passwd"];
        let others = [
            "app/",
            "app/a/",
            "app/a\0",
            "app/a/.Git/config",
            "app/.keva-pull",
            "app/.keva-pull-old/list",
            &too_long,
        ];
        for key in outside.into_iter().chain(others) {
            assert!(check(&[key]).is_err_and(|reason| reason.contains("cannot be a file")), "{key}");
        }
    }

    /// The conflict must be found even though `a.b` is sorted between `a` and `a/b`.
    #[test]
    fn a_key_is_not_also_a_folder() {
        assert_eq!(check(&["app/a", "app/a.b", "app/ab/c"]), Ok(()));
        let reason = check(&["app/a", "app/a.b", "app/a/b/c"]).expect_err("a is both");
        assert!(reason.starts_with("the key app/a is also the folder of app/a/b/c"), "{reason}");
    }
}
