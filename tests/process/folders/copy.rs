//! `keva copy`, and the options that `import` and `restore` share with it.

use super::with_environments;
use crate::bulk::marks::{FILES, stopping_halfway};
use crate::bulk::{fields, put, put_many, revisions, run, start, succeed, values};
use crate::program::write;

#[test]
fn a_promotion_spares_the_excluded_keys_and_one_undo_takes_it_back() {
    let (_cluster, caller) = with_environments();
    put(caller.node, "prod/CACHE_URL", "cache");
    let before = values(&caller, "prod/");
    let line = "cp staging/ prod/ --overwrite --delete --exclude *_URL";
    let preview = "create prod/NEW\noverwrite prod/web/workers\ndelete prod/OLD\n";
    assert_eq!(succeed(&caller, &format!("{line} --dry-run")), preview);
    assert_eq!(values(&caller, "prod/"), before);

    assert_eq!(succeed(&caller, line), "3\n");
    assert_eq!(values(&caller, "prod/"), "CACHE_URL=cache DB_URL=db-prod NEW=1 same=1 web/workers=8");
    assert_eq!(revisions(&caller, "prod/NEW"), revisions(&caller, "prod/web/workers"));

    succeed(&caller, &format!("undo --rev {}", succeed(&caller, "get prod/NEW --revision").trim()));
    assert_eq!(values(&caller, "prod/"), before);
}

#[test]
fn a_pattern_may_match_only_in_the_target() {
    let (_cluster, caller) = with_environments();
    succeed(&caller, "copy staging/ prod/ --overwrite --delete --exclude OLD");
    assert_eq!(values(&caller, "prod/OLD"), "=1");
}

#[test]
fn a_copy_keeps_bytes_types_and_times_to_live() {
    let (_cluster, caller) = start(&[]);
    let puts = r#"{"then":[{"put":"a/logo","value_base64":"/wA=","content_type":"image/png"},
        {"put":"a/session","value":"1","ttl":"1h"}]}"#;
    assert_eq!(caller.ask("POST", "/v1/storage/txn", puts).0, 200);
    for line in ["copy a/ b/", "copy a/logo c/logo", "copy a/session c/session"] {
        succeed(&caller, line);
    }
    for folder in ["b/", "c/"] {
        assert_eq!(fields(&caller, folder, "value_base64"), "logo=/wA= session=null");
        assert_eq!(fields(&caller, folder, "content_type"), "logo=image/png session=null");
        let ttl = fields(&caller, &format!("{folder}session"), "ttl");
        assert!(ttl[1..].parse().is_ok_and(|seconds: u64| (3_000..=3_600).contains(&seconds)), "{ttl}");
    }
}

#[test]
fn no_command_reads_half_of_a_large_copy() {
    let (_cluster, caller) = start(&[]);
    put_many(&caller, "a/", FILES, "new");
    put_many(&caller, "b/", FILES, "old");
    let (code, _, errors) = run(&stopping_halfway(&caller), "copy a/ b/ --overwrite");
    assert!(code == 1 && errors.contains("not everything was copied"), "{errors}");

    for (line, code) in [("copy b/ c/", 1), ("export b/ --format yaml", 1), ("diff a/ b/", 2), ("edit b/", 1)]
    {
        let words: Vec<&str> = line.split(' ').chain(["--timeout", "2s"]).collect();
        caller.check(&words, code, "", "b/ is in the middle of a large change");
    }
    succeed(&caller, "copy a/ b/ --overwrite");
    assert_eq!(succeed(&caller, "diff a/ b/"), "");
}

#[test]
fn an_import_neither_writes_nor_deletes_excluded_keys() {
    let (_cluster, caller) = with_environments();
    write(caller.directory.join("in.toml"), "DB_URL = 'other'\n[web]\nworkers = 4\n");
    succeed(&caller, "import in.toml --prefix prod/ --overwrite --delete --exclude *_URL --exclude /same");
    assert_eq!(values(&caller, "prod/"), "DB_URL=db-prod same=1 web/workers=4");
}

#[test]
fn a_restore_with_delete_makes_the_folder_equal_to_the_backup_but_leaves_locks() {
    let (_cluster, caller) = with_environments();
    succeed(&caller, "backup saved");
    let before = values(&caller, "prod/");
    succeed(&caller, "copy staging/ prod/ --overwrite --delete");
    put(caller.node, "staging/later", "1");
    put(caller.node, "prod/zlock?ttl=1h", super::LOCK.1);

    let preview = "overwrite prod/DB_URL\ncreate prod/OLD\noverwrite prod/web/workers\ndelete prod/NEW\nskip prod/zlock\n";
    assert_eq!(succeed(&caller, "restore saved --merge --prefix prod/ --delete --dry-run"), preview);
    succeed(&caller, "restore saved --merge --prefix prod/ --delete");
    assert_eq!(values(&caller, "prod/"), format!("{before} zlock={}", super::LOCK.1));
    assert_eq!(values(&caller, "staging/later"), "=1");
}
