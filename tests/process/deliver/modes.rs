//! Who may read the files that `keva pull` creates.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use crate::admin::access::succeed;
use crate::node::secrets::create;
use crate::program::{outcome, write};
use support::cluster::{Cluster, ClusterOptions};
use support::launch;

const NOTICE: &str = "add --mode 644";

/// A node on which only the keys below `public/` need no token.
struct Host(Cluster);

impl Host {
    fn start() -> Host {
        let settings = "secret_file = 'keva.secret'\n[anonymous]\nread = ['public/']\n";
        let mut cluster = create(&ClusterOptions::new(1).settings(settings));
        cluster.start_all();
        succeed(&cluster, "access add root");
        Host(cluster)
    }

    /// Runs a script with root's token and the usual umask. Returns its standard error.
    #[track_caller]
    fn run(&self, script: &str) -> String {
        let mut command = launch::command("sh");
        command.args(["-ec", &format!("umask 022; {script}")]).current_dir(self.0.directory());
        command.env("KEVA_ENDPOINT", self.0.client_address(0).to_string());
        let (code, _, errors) = outcome(command.env("KEVA_ACCESS_FILE", "root.access"));
        assert_eq!(code, 0, "{script}: {errors}");
        errors
    }

    fn mode(&self, path: &str) -> String {
        let metadata = fs::metadata(self.0.directory().join(path)).expect("it was pulled");
        format!("{:o}", metadata.permissions().mode() & 0o777)
    }
}

#[test]
fn keys_that_need_a_token_become_private_files() {
    let host = Host::start();
    let errors = host.run("keva put tls/deep/key secret; keva pull tls/ out");
    assert_eq!(host.mode("out/deep/key"), "600");
    assert!(errors.contains(NOTICE), "{errors}");

    assert_eq!(host.run("keva put tls/second secret; keva pull tls/ out"), "");
    assert_eq!(host.mode("out/second"), "600");
}

#[test]
fn a_template_of_such_keys_is_private() {
    let host = Host::start();
    write(host.0.directory().join("db.conf.j2"), "{{ keys.password }}");
    host.run("keva put app/password secret; keva pull app/ out --template db.conf.j2");
    assert_eq!(host.mode("out/db.conf"), "600");
}

#[test]
fn keys_that_need_no_token_follow_the_umask() {
    let host = Host::start();
    assert_eq!(host.run("keva put public/page text; keva pull public/ out"), "");
    assert_eq!(host.mode("out/page"), "644");
}

#[test]
fn a_new_file_has_the_readers_of_the_earlier_ones() {
    let host = Host::start();
    for mode in ["644", "640"] {
        host.run(&format!("keva put {mode}/a 1; keva pull {mode}/ {mode} --mode {mode}"));
        assert_eq!(host.run(&format!("keva put {mode}/b 1; keva pull {mode}/ {mode}")), "");
        assert_eq!(host.mode(&format!("{mode}/b")), mode);
    }
}

#[test]
fn one_private_file_makes_the_new_ones_private() {
    let host = Host::start();
    host.run("keva put tls/a 1; keva put tls/key 1; keva pull tls/ out --mode 644; chmod 600 out/key");
    let errors = host.run("keva put tls/b 1; keva pull tls/ out");
    assert_eq!(host.mode("out/b"), "600");
    assert!(errors.contains(NOTICE), "{errors}");
}

#[test]
fn files_that_no_pull_has_written_make_no_key_public() {
    let host = Host::start();
    host.run("mkdir out; echo example > out/a; touch out/other; keva put tls/a 1; keva put tls/key 1");
    host.run("keva pull tls/ out --delete");
    assert_eq!(host.mode("out/key"), "600");
}

#[test]
fn a_public_directory_stays_public_when_it_was_empty_in_between() {
    let host = Host::start();
    let pull = "keva pull dns/ out --delete --allow-empty";
    host.run(&format!("keva put dns/a 1; {pull} --mode 644; keva rm dns/a; {pull}"));
    host.run(&format!("keva put dns/b 1; {pull}"));
    assert_eq!(host.mode("out/b"), "644");
}
