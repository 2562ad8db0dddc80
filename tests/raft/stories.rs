//! Protocol stories: scripts of commands with their expected output, one file per story in `stories`. Each begins
//! with what it shows; `support/raft_story.rs` documents the commands. After an intended change,
//! `UPDATE_GOLDENFILES=1 cargo test --test raft every_story` writes the new output. Read it line by line: what stands
//! there is what Raft is expected to do.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use support::raft_story::StoryRunner;

#[test]
fn every_story_goes_as_told() {
    let stories = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/raft/stories");
    let entries = fs::read_dir(stories).expect("the stories are beside this file");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("readable").path()).collect();
    paths.sort();
    assert!(!paths.is_empty(), "there are stories");
    let mut failed = Vec::new();
    for path in paths {
        let run = || goldenscript::run(&mut StoryRunner::default(), &path);
        match catch_unwind(AssertUnwindSafe(run)) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => failed.push(format!("{}: {error}", path.display())),
            Err(_) => failed.push(format!("{}: panics or differs, see above", path.display())),
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}
