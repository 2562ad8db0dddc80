//! The released list of help pages. Its length is part of its type, so a new page gets no line here.

/// One help page.
#[derive(Debug)]
#[non_exhaustive]
pub struct Topic {
    /// The word after `keva help` and `/help/`.
    pub name: &'static str,
    /// What the page covers, in a few words.
    pub about: &'static str,
    /// The source text.
    pub markdown: &'static str,
}

macro_rules! topics {
    ($($name:literal: $about:literal,)+) => {
        /// The help topics, in reading order. The list stays only for API compatibility: the program uses compressed
        /// texts.
        pub static TOPICS: [Topic; 38] = [$(Topic {
            name: $name,
            about: $about,
            markdown: include_str!(concat!("../help/", $name, ".md")),
        }),+];
    };
}

topics! {
    "tutorial": "ten minutes: three nodes, a lock, a pulled plug and an undo",
    "install": "supported systems, the package, cargo, shell completions",
    "concepts": "nodes, majorities, keys, revisions and tokens",
    "scripting": "read, write and watch keys in shell scripts, Ansible and CI",
    "apps": "give settings to an application, as variables or files",
    "locks": "run a command on one host at a time, or only once",
    "history": "see who changed a key, undo it, or erase a value",
    "import": "bring keys from .env files, etcd or Consul, and export them",
    "console": "keys, changes and nodes in a browser",
    "cluster": "run one node or three; add, replace and remove hosts; ports",
    "containers": "Podman, Docker, Compose and Kubernetes",
    "access": "give each client a token with its own rights",
    "backup": "back up every night, and restore",
    "monitoring": "get mail when a node fails; uptime monitors, Prometheus, logs",
    "rotation": "change the cluster's secret, even after a theft",
    "recovery": "continue after the loss of a majority",
    "services": "systemd units: a floating address, one active service, a nightly job",
    "recipes": "locks, counters and watches with curl or BusyBox",
    "clients": "a client for Python and one for Node.js",
    "integrations": "Terraform, OpenTofu, Prometheus targets, Caddy and nginx",
    "patroni": "PostgreSQL that survives the loss of a host",
    "troubleshooting": "what a message means, and what to do",
    "upgrade": "move to a new release; what differs beside earlier ones",
    "commands": "every command and option of keva",
    "settings": "every setting of keva.toml",
    "api": "HTTP requests and status codes; proxies",
    "limits": "sizes, connections and memory",
    "members": "voters, spares, elections and failures; keva.toml for a cluster",
    "disks": "slow, full, damaged, lost or rolled-back disks",
    "security": "access files, certificates, plain HTTP, erased values",
    "scripting-details": "retries, exit codes, and the rules of the key commands",
    "apps-details": "the rules of env, push and pull",
    "locks-details": "the line, lost locks, health checks, signals, periods",
    "history-details": "what is kept, and the rules of undo",
    "import-details": "file formats, and what an import leaves out",
    "backup-details": "the backup file, which backups stay, what is restored",
    "monitoring-details": "the status, problem codes and metrics",
    "figures": "measured speed, pauses and memory use",
}
