//! Reads unit files and drop-ins, for the few settings that `systemctl show` does not print.

use std::fs;
use std::iter::once;

/// The settings of one file, in their order.
pub(in crate::tools) struct UnitFile {
    pub(in crate::tools) path: String,
    settings: Vec<Setting>,
}

/// A line of the form `name=value`.
struct Setting {
    name: String,
    value: String,
    /// Whether the line is in the section `[Service]`.
    is_for_service: bool,
}

impl UnitFile {
    /// A file that cannot be read has no settings.
    pub(in crate::tools) fn read(path: &str) -> UnitFile {
        UnitFile::parse(path, &String::from_utf8_lossy(&fs::read(path).unwrap_or_default()))
    }

    pub(in crate::tools) fn parse(path: &str, text: &str) -> UnitFile {
        let lines: Vec<&str> = text
            .trim_start_matches('\u{feff}')
            .lines()
            .map(str::trim)
            .filter(|line| !line.starts_with(['#', ';']))
            .collect();
        let mut settings = Vec::new();
        let mut is_for_service = false;
        for line in lines.join("\n").replace("\\\n", " ").lines() {
            if line.starts_with('[') {
                is_for_service = line == "[Service]";
            } else if let Some((name, value)) = line.split_once('=') {
                settings.push(Setting {
                    name: name.trim().to_owned(),
                    value: value.trim().to_owned(),
                    is_for_service,
                });
            }
        }
        UnitFile { path: path.to_owned(), settings }
    }

    /// The name and the value of each setting, in any section.
    pub(in crate::tools) fn settings(&self) -> impl DoubleEndedIterator<Item = (&str, &str)> {
        self.settings.iter().map(|setting| (setting.name.as_str(), setting.value.as_str()))
    }

    /// The name and the value of each setting in `[Service]`. The unit of a Podman quadlet has settings of the same names
    /// in another section, where they describe the container.
    pub(in crate::tools) fn service_settings(&self) -> impl Iterator<Item = (&str, &str)> {
        let settings = self.settings.iter().filter(|setting| setting.is_for_service);
        settings.map(|setting| (setting.name.as_str(), setting.value.as_str()))
    }

    /// The values of one setting.
    pub(in crate::tools) fn values(&self, setting: &str) -> impl DoubleEndedIterator<Item = &str> {
        self.settings().filter(move |(name, _)| *name == setting).map(|(_, value)| value)
    }
}

/// The value that a setting has after a unit's own file and these drop-ins.
pub(in crate::tools) fn last_value<'a>(
    setting: &'a str,
    own_file: &'a UnitFile,
    drop_ins: impl IntoIterator<Item = &'a UnitFile>,
) -> Option<&'a str> {
    once(own_file).chain(drop_ins).flat_map(|file| file.values(setting)).last()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_may_have_comments_spaces_and_continued_lines() {
        let text = "\u{feff}[Unit]\r\n  Restart = always \r\n#Restart=no\r\nAlso=a \\\r\n; b\r\n c\r\nAlso=";
        let file = UnitFile::parse("", text);
        assert_eq!(Vec::from_iter(file.settings()), [("Restart", "always"), ("Also", "a  c"), ("Also", "")]);
    }
}
