//! Who may read the files that `keva pull` creates.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

use rustix::process::{getegid, geteuid};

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

    fn owner(&self, path: &str) -> (u32, u32) {
        let metadata = fs::metadata(self.0.directory().join(path)).expect("it was pulled");
        (metadata.uid(), metadata.gid())
    }
}

#[test]
fn keys_that_need_a_token_become_private_files() {
    let host = Host::start();
    let errors = host.run("keva put tls/deep/key secret; keva pull tls/ out");
    assert_eq!(host.mode("out/deep/key"), "600");
    assert!(errors.contains(NOTICE), "{errors}");

    assert_eq!(host.run("keva put tls/second secret; keva pull tls/ out --mode 600"), "");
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
fn a_new_file_is_private_beside_public_ones_and_a_replaced_file_keeps_its_mode() {
    let host = Host::start();
    host.run("keva put tls/page 1; keva pull tls/ out --mode 644");
    let errors = host.run("keva put tls/page 2; keva put tls/key secret; keva pull tls/ out");
    assert_eq!([host.mode("out/page"), host.mode("out/key")], ["644", "600"]);
    assert!(errors.contains(NOTICE), "{errors}");
}

#[test]
fn an_owner_gets_old_files_new_files_and_new_folders() {
    let host = Host::start();
    // Only root can give a file away.
    let own = (geteuid().as_raw(), getegid().as_raw());
    let (user, group) = if geteuid().is_root() { (65_534, 65_533) } else { own };
    host.run("keva put app/old 1; keva pull app/ out; keva put app/deep/new 1");
    assert_eq!(host.run(&format!("keva pull app/ out --owner {user}:{group}")), "");
    assert_eq!(["out/old", "out/deep", "out/deep/new"].map(|path| host.owner(path)), [(user, group); 3]);
    assert_eq!((host.mode("out/deep/new"), host.owner("out")), (String::from("600"), own));

    host.run("keva put app/old 2; keva put app/later 1; keva pull app/ out");
    assert_eq!([host.owner("out/old"), host.owner("out/later")], [(user, group), own]);

    host.run(&format!("keva pull app/ new --owner {user}:{group}"));
    assert_eq!(host.owner("new"), (user, group));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it needs getent")]
fn an_owner_may_have_names_and_a_typo_changes_nothing() {
    let host = Host::start();
    host.run("keva put app/a 1; keva pull app/ out --owner $(id -un):$(id -gn); keva pull app/ out --owner :$(id -gn)");
    assert_eq!(host.owner("out/a"), (geteuid().as_raw(), getegid().as_raw()));
    for owner in ["no-such-user", "0:no-such-group", "0:", "''", "4294967295"] {
        let errors = host.run(&format!("keva pull app/ other --owner {owner} || [ $? = 2 ]; [ ! -e other ]"));
        assert!(errors.contains("--owner"), "{errors}");
    }
}
