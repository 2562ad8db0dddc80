//! Fails if a public item of a release is gone or has another signature. The arguments are rustdoc's JSON
//! for the release and for today's source, both without private and hidden items.

use std::process::ExitCode;

use public_api::diff::PublicApiDiff;
use public_api::{Builder, PublicApi, PublicItem};

fn main() -> ExitCode {
    let files: Vec<String> = std::env::args().skip(1).collect();
    let [release, today] = files.as_slice() else {
        eprintln!("Usage: signatures RELEASE.json TODAY.json");
        return ExitCode::from(2);
    };

    let release = read_items(release);
    let count = release.items().count();
    let PublicApiDiff { mut removed, changed, mut added } =
        PublicApiDiff::between(release, read_items(today));
    removed.retain(|item| !is_inherent_impl(item));
    added.retain(|item| !is_inherent_impl(item));

    for item in &removed {
        println!("gone:    {item}");
    }
    for item in &changed {
        println!("changed: {}\n     to: {}", item.old, item.new);
    }
    for item in &added {
        println!("new:     {item}");
    }

    println!("{count} released signatures: {} gone, {} changed", removed.len(), changed.len());
    if removed.is_empty() && changed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The number of a type's `impl` blocks changes when methods move between files.
fn is_inherent_impl(item: &PublicItem) -> bool {
    let text = item.to_string();
    text.starts_with("impl") && !text.contains(" for ")
}

fn read_items(file: &str) -> PublicApi {
    // Blanket implementations come from dependencies, and cargo-semver-checks compares the auto traits.
    let builder = Builder::from_rustdoc_json(file).omit_blanket_impls(true).omit_auto_trait_impls(true);
    builder.build().unwrap_or_else(|error| panic!("cannot read {file}: {error}"))
}
