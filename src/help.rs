//! What there is to read, for people: the files in `help`, behind `keva help`, and at `/help` of every node. Their
//! examples are executed by the tests.

/// Name, content in a few words, and text in Markdown.
pub const TOPICS: [(&str, &str, &str); 8] = [
    (
        "install",
        "packages, containers, starting and stopping nodes, upgrades",
        include_str!("help/install.md"),
    ),
    ("api", "all that HTTP clients can ask, what answers mean, limits", include_str!("help/api.md")),
    (
        "recipes",
        "locks, counters, queues of changes: with curl, or with BusyBox alone",
        include_str!("help/recipes.md"),
    ),
    ("commands", "what keva does in a shell", include_str!("help/commands.md")),
    ("members", "hosts come, move and go; a majority is lost", include_str!("help/members.md")),
    ("disks", "slow, full, damaged and lost ones; backups", include_str!("help/disks.md")),
    ("security", "secrets, tokens, certificates", include_str!("help/security.md")),
    ("figures", "speed, pauses, memory, and how they were measured", include_str!("help/figures.md")),
];

/// The text on a topic.
#[must_use]
pub fn text(topic: &str) -> Option<&'static str> {
    TOPICS.iter().find(|(name, ..)| *name == topic).map(|(.., text)| *text)
}

/// The topics, one in a line.
#[must_use]
pub fn list() -> String {
    TOPICS.iter().map(|(name, content, _)| format!("  {name:<10}{content}\n")).collect()
}
