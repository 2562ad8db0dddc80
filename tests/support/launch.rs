//! Starts the program, and whatever calls it, apart from the settings, files and nodes of the user who runs the tests.

use std::env;
use std::ffi::OsStr;
use std::path::{self, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use super::loopback::LoopbackAddress;

/// The variables that are passed on, besides `PATH`.
const INHERITED: [&str; 4] = ["TMPDIR", "RUST_BACKTRACE", "LLVM_PROFILE_FILE", "KEVA_MUTANT"];

/// What the commands of one test share.
struct Account {
    /// Its folder `bin` has the program as `keva`, whatever its real name is.
    home: TempDir,
    /// No node listens there.
    address: LoopbackAddress,
}

thread_local! {
    // Each test has a thread of its own.
    static ACCOUNT: Account = Account::create();
}

impl Account {
    fn create() -> Account {
        let home = tempfile::tempdir().expect("a scratch directory");
        let bin = home.path().join("bin");
        std::fs::create_dir(&bin).expect("there is space");
        std::os::unix::fs::symlink(program(), bin.join("keva")).expect("there is space");
        Account { home, address: LoopbackAddress::take() }
    }
}

/// The program under test: the one in `KEVA_BIN`, or the one that was built with the tests.
pub fn program() -> PathBuf {
    match env::var_os("KEVA_BIN") {
        Some(program) => path::absolute(program).expect("KEVA_BIN names a file"),
        None => crate::built::program(),
    }
}

/// The program under test, as a [`command`].
pub fn keva() -> Command {
    command(program())
}

/// A command with the test's own home and variables. It finds the program under test as `keva` and as `$KEVA`.
///
/// `KEVA_ENDPOINT` names a closed port, so that no request goes to the default address. Set it to reach a cluster, or
/// remove it to use the nodes of an access file, after [`crate::network::avoid_default_node`].
pub fn command(executable: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(executable);
    command.env_clear().env("KEVA", program());
    for name in INHERITED {
        if let Some(value) = env::var_os(name) {
            command.env(name, value);
        }
    }
    ACCOUNT.with(|Account { home, address }| {
        let mut search_path = home.path().join("bin").into_os_string();
        search_path.push(":");
        search_path.push(env::var_os("PATH").expect("PATH is set"));
        command.env("PATH", search_path).env("HOME", home.path());
        command.env("KEVA_ENDPOINT", format!("{}:{}", address.ip(), address.user_port(0)));
    });
    command
}

/// The standard output of a command that must succeed.
#[track_caller]
pub fn output_of(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("it prints text")
}
