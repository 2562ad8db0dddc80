//! `keva put --if-changed`.

use super::undo_interrupted::run_through_proxy;
use super::{read, send, set, start};
use crate::program::write;

#[test]
fn a_put_writes_only_if_that_changes_the_key() {
    let (cluster, shell) = start();
    let writes_once = |value: &str| {
        let words = ["put", "a", value, "--if-changed"];
        assert_eq!(shell.run(&words), "written\n");
        let revision = read(&cluster, "a").revision();
        assert_eq!(shell.run(&words), "unchanged\n");
        assert_eq!(read(&cluster, "a").revision(), revision);
    };
    write(cluster.directory().join("large"), vec![0xff; 1 << 20]);
    for value in ["", "{}", &format!("--file={}/large", cluster.directory().display()), "1"] {
        writes_once(value);
    }
    send(&cluster, "PUT", "key/a?ttl=1h", &[], b"1");
    writes_once("1");
    let old = send(&cluster, "PUT", "key/a", &[("Content-Type", "text/html")], b"1").to_string();
    writes_once("1");

    assert_eq!(shell.fail(&["put", "a", "1", "--if-changed", "--if-rev", &old], 1, "revision"), "");
    for option in ["--ttl=1h", "--append", "--add=1", "--if-absent", "--slots=1", "--wait=1s"] {
        shell.fail(&["put", "a", "--if-changed", option], 2, "--if-changed");
    }
}

#[test]
fn a_write_between_the_comparison_and_the_put_is_compared_too() {
    let (cluster, _) = start();
    for (mine, theirs, expected) in
        [("1", "1", "unchanged\n"), ("2", "2", "unchanged\n"), ("3", "4", "written\n")]
    {
        let (code, output, errors) =
            run_through_proxy(&cluster, &["put", "a", mine, "--if-changed"], |write| {
                if write == 1 {
                    set(&cluster, "a", theirs);
                }
                None
            });
        assert_eq!((code, &*output), (0, expected), "{errors}");
        assert_eq!(read(&cluster, "a").text(), mine);
    }
}
