//! The commands that compare, copy, print, edit and search whole folders of keys.
//!
//! | file | what it holds |
//! |---|---|
//! | `settings` | reads the keys of a folder that are a user's data |
//! | `yaml_text` | writes names and values as YAML |
//! | `diff`, `copy`, `export`, `edit`, `tree`, `grep` | one command each |

pub(crate) mod copy;
pub(crate) mod diff;
pub(crate) mod edit;
pub(crate) mod export;
pub(crate) mod grep;
mod settings;
pub(crate) mod tree;
mod yaml_text;
