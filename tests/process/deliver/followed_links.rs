//! `keva push --follow-links`. The table of slips has the links to credentials.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};

use crate::program::{make_pipe, outcome, write};
use support::caller::Caller;
use support::cluster::Cluster;

/// The directories of certbot.
fn start() -> (Cluster, Caller) {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    for folder in ["live", "archive"] {
        fs::create_dir(caller.directory.join(folder)).expect("there is space");
    }
    for (name, mode) in [("cert", 0o644), ("privkey", 0o600)] {
        let file = caller.directory.join(format!("archive/{name}1.pem"));
        write(&file, name);
        fs::set_permissions(file, Permissions::from_mode(mode)).expect("it is ours");
        let link = caller.directory.join(format!("live/{name}.pem"));
        symlink(format!("../archive/{name}1.pem"), link).expect("a link");
    }
    (cluster, caller)
}

#[test]
fn a_link_becomes_a_key_with_the_content_of_its_file() {
    let (_cluster, caller) = start();
    caller.check(&["push", "live", "tls/"], 1, "", "--follow-links");

    let (code, _, errors) = outcome(&mut caller.keva(&["push", "live", "tls/", "--follow-links"]));
    assert!(code == 0 && errors.contains("private files are in 1 key (tls/privkey.pem)"), "{errors}");
    caller.check(&["keys"], 0, "tls/cert.pem\ntls/privkey.pem\n", "");
    caller.check(&["get", "tls/privkey.pem"], 0, "privkey", "");
}

#[test]
fn a_link_that_leads_to_no_file_stops_the_push() {
    let (_cluster, caller) = start();
    make_pipe(caller.directory.join("fifo"));
    let link = caller.directory.join("live/link");
    for (target, expected) in [
        ("../archive", "live/link is a link to a folder"),
        ("link", "live/link is in a loop of links"),
        ("missing", "live/link is a link to a file that does not exist"),
        ("../fifo", "live/link is a link to a device, a pipe or a socket"),
        ("/dev/null", "live/link is a link to a device, a pipe or a socket"),
    ] {
        symlink(target, &link).expect("a link");
        caller.check(&["push", "live", "tls/", "--follow-links"], 1, "", expected);
        fs::remove_file(&link).expect("it exists");
    }
    caller.check(&["keys"], 0, "", "");
}
