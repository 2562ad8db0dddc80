//! A change that needs several transactions arrives whole.

use std::fs;
use std::sync::{Arc, Mutex};

use serde_json::Value;

use crate::bulk::proxy::Proxy;
use crate::bulk::{create_files, create_many_files, put, put_many, revisions, run, start, succeed, values};
use crate::program::{outcome, read, write};
use support::caller::Caller;
use support::cluster::{Cluster, wait_until};

pub(crate) const FILES: usize = 2_500;
const UNFINISHED: &str = "p/ is in the middle of a large change";
const DISK_FULL: &str = "HTTP/1.1 507 x\r\nContent-Length: 17\r\n\r\n{\"detail\":\"full\"}";
const TOO_LARGE: &str = "HTTP/1.1 413 x\r\nContent-Length: 0\r\n\r\n";

/// A caller whose transactions are refused after the mark and the first batch.
pub(crate) fn stopping_halfway(caller: &Caller) -> Caller {
    Proxy::start(caller, |number, _| if number < 2 { None } else { Some(DISK_FULL.to_owned()) }).0
}

/// A folder `p/` with the value `old`, and files with the value `new`.
fn with_old_folder() -> (Cluster, Caller) {
    let (cluster, caller) = start(&[]);
    put_many(&caller, "p/", FILES, "old");
    create_many_files(&caller, FILES, "new");
    (cluster, caller)
}

fn push_half(caller: &Caller) {
    let (code, _, errors) = run(&stopping_halfway(caller), "push in p/");
    assert!(code == 1 && errors.contains("its readers keep their last state"), "{errors}");
    assert_eq!([values(caller, "p/00000"), values(caller, "p/02499")], ["=new", "=old"]);
}

/// The different values below a prefix.
fn distinct_values(caller: &Caller, prefix: &str) -> Vec<String> {
    let pairs = values(caller, prefix);
    let mut found: Vec<String> =
        pairs.split(' ').filter_map(|pair| Some(pair.split_once('=')?.1.to_owned())).collect();
    found.sort();
    found.dedup();
    found
}

fn has_key(caller: &Caller, key: &str) -> bool {
    caller.ask("GET", &format!("/v1/storage/key/{key}"), "").0 == 200
}

#[test]
fn a_reader_does_not_start_in_the_middle_of_a_change_and_says_why() {
    let (_cluster, caller) = with_old_folder();
    push_half(&caller);
    for line in ["pull p/ out", "env --timeout 2s p/ -- true", "get --prefix p/ --with-count"] {
        let timeout = if line.starts_with("env") { "" } else { " --timeout 2s" };
        let words: Vec<String> = format!("{line}{timeout}").split(' ').map(String::from).collect();
        let (code, output, errors) =
            outcome(&mut caller.keva(&words.iter().map(String::as_str).collect::<Vec<_>>()));
        assert!(code != 0 && output.is_empty() && errors.contains(UNFINISHED), "{line}: {errors}");
    }
    assert_eq!(caller.file("out/00000"), None);
}

#[test]
fn a_waiting_reader_gets_the_whole_change_after_a_repeat() {
    let (_cluster, caller) = with_old_folder();
    push_half(&caller);
    std::thread::scope(|scope| {
        let export = scope.spawn(|| succeed(&caller, "get --prefix p/ --with-count"));
        let pull = scope.spawn(|| succeed(&caller, "pull p/ out"));
        let output = succeed(&caller, "push in p/");
        assert!(output.contains("2500 keys: 1501 changed, 999 unchanged; revision"), "{output}");
        assert_eq!(export.join().expect("it succeeds").matches("\"value\":\"new\"").count(), FILES);
        pull.join().expect("it succeeds");
    });
    assert_eq!(["out/00000", "out/02499"].map(|name| read(caller.directory.join(name))), ["new"; 2]);
    assert!(!has_key(&caller, "p/"));
}

#[test]
fn a_watch_of_all_keys_skips_the_states_in_between() {
    let (_cluster, caller) = with_old_folder();
    let count = "grep -o '\"new\"' | wc -l >>counts";
    let _watch =
        caller.start(&["watch", "--prefix", "p/", "--all", "--settle", "1ms", "--", "sh", "-c", count]);
    wait_until("the first state", || caller.file("counts").is_some_and(|counts| counts == "0\n"));
    push_half(&caller);
    succeed(&caller, "push in p/");
    wait_until("the next state", || caller.file("counts").is_some_and(|counts| counts != "0\n"));
    assert_eq!(read(caller.directory.join("counts")), "0\n2500\n");
}

#[test]
fn a_host_with_a_cache_starts_with_its_last_state() {
    let (_cluster, caller) = with_old_folder();
    put(caller.node, "p/color", "old");
    let line = "env --timeout 4m --cache cache --exclude 0* p/ -- printenv COLOR";
    let start_program = || outcome(&mut caller.keva(&line.split(' ').collect::<Vec<_>>()));
    assert_eq!(start_program().1, "old\n");
    push_half(&caller);
    put(caller.node, "p/color", "new");
    let (code, output, errors) = start_program();
    assert!(code == 0 && output == "old\n" && errors.contains(UNFINISHED), "{errors}");
}

#[test]
fn only_a_command_that_decides_about_all_keys_takes_a_mark_over() {
    for takeover in ["push other p/ --delete", "push other p/ --force", "undo --prefix p/ --to-rev 4"] {
        let (_cluster, caller) = with_old_folder();
        succeed(&caller, "backup saved");
        push_half(&caller);
        fs::create_dir(caller.directory.join("other")).expect("there is space");
        write(caller.directory.join("other/00000"), "other");
        write(caller.directory.join("file"), "A=1\n");
        for line in [
            "push other p/",
            "push other p/sub/",
            "import file --prefix p/",
            "restore --merge saved",
            "undo p/00000",
        ] {
            let (code, _, errors) = run(&caller, line);
            assert!(code == 2 && errors.contains(UNFINISHED), "{line}: {errors}");
        }

        succeed(&caller, takeover);
        assert!(!has_key(&caller, "p/"), "{takeover}");
        if takeover.starts_with("undo") {
            assert_eq!(distinct_values(&caller, "p/"), ["old"]);
        }
    }
}

#[test]
fn a_mark_is_undone_only_with_its_whole_change() {
    let (_cluster, caller) = with_old_folder();
    push_half(&caller);
    let way_back = "keva undo --to-rev 4 --prefix p/\n";
    // The second push takes the mark over, and the third completes the change.
    for mark in [5, 7] {
        for line in ["undo p/", &format!("undo --rev {mark}"), "undo p/ --to-rev 4"] {
            let (code, _, errors) = run(&caller, line);
            assert!(code == 1 && errors.ends_with(way_back) && has_key(&caller, "p/"), "{line}: {errors}");
        }
        assert!(succeed(&caller, "history p/").ends_with(way_back));
        run(&stopping_halfway(&caller), "push in p/");
    }
    let (code, _, errors) = run(&caller, "undo p/ --to-rev 4");
    assert!(code == 1 && errors.contains("use --prefix"), "{errors}");
}

#[test]
fn an_undo_without_any_value_leaves_the_mark() {
    let (_cluster, caller) = with_old_folder();
    succeed(&caller, "history --keep 0");
    push_half(&caller);
    succeed(&caller, "history --keep 1MiB");
    succeed(&caller, "rm p/00000 --forget");
    assert_eq!(run(&caller, "undo --prefix p/ --to-rev 4").0, 2);
    assert!(has_key(&caller, "p/"));
}

#[test]
fn a_push_stops_when_another_takes_its_mark_over() {
    let (_cluster, caller) = with_old_folder();
    fs::create_dir(caller.directory.join("other")).expect("there is space");
    for number in 0..FILES {
        // The keys of the first push's later batches stay as it has found them.
        write(caller.directory.join(format!("other/{number:05}")), "old");
    }
    let other = Caller {
        endpoints: caller.endpoints.clone(),
        node: caller.node,
        directory: caller.directory.clone(),
    };
    let has_run = Mutex::new(false);
    let (overtaken, _) = Proxy::start(&caller, move |number, _| {
        let mut has_run = has_run.lock().expect("no thread panics");
        if number >= 2 && !std::mem::replace(&mut has_run, true) {
            succeed(&other, "push other p/ --delete");
        }
        None
    });

    let (code, _, errors) = run(&overtaken, "push in p/");
    assert!(code == 1 && errors.contains("another command has taken over the change of p/"), "{errors}");
    assert!(!errors.contains("readers keep"), "{errors}");
    assert_eq!(distinct_values(&caller, "p/"), ["old"]);
}

#[test]
fn a_large_push_plans_again_if_an_equal_key_changes_before_its_mark() {
    let (_cluster, caller) = with_old_folder();
    put(caller.node, "p/00007", "new");
    let node = caller.node;
    let (racing, _) = Proxy::start(&caller, move |number, _| {
        if number == 0 {
            put(node, "p/00007", "theirs");
        }
        None
    });
    succeed(&racing, "push in p/");
    assert_eq!(distinct_values(&caller, "p/"), ["new"]);
}

#[test]
fn a_small_push_does_not_slip_under_a_mark_that_appears_meanwhile() {
    let (_cluster, caller) = start(&[("p/a", "old")]);
    create_files(&caller, &[("a", "new")]);
    let other = Caller {
        endpoints: caller.endpoints.clone(),
        node: caller.node,
        directory: caller.directory.clone(),
    };
    let (racing, _) = Proxy::start(&caller, move |_, _| {
        let mark = r#"{"then":[{"put":"p/","value":"","content_type":"application/x-keva-mark; input=0"}]}"#;
        assert_eq!(other.ask("POST", "/v1/storage/txn", mark).0, 200);
        None
    });
    let (code, _, errors) = run(&racing, "push in p/");
    assert!(code == 2 && errors.contains(UNFINISHED), "{errors}");
    assert_eq!(values(&caller, "p/a"), "=old");
}

#[test]
fn a_subfolder_is_one_transaction_or_has_a_mark_of_its_own() {
    let (_cluster, caller) = start(&[]);
    for (folder, count) in [("a", 600), ("b", 600), ("large", 1_200)] {
        fs::create_dir_all(caller.directory.join("in").join(folder)).expect("there is space");
        for number in 0..count {
            write(caller.directory.join(format!("in/{folder}/{number:05}")), "v");
        }
    }
    let transactions = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&transactions);
    let (watched, _) = Proxy::start(&caller, move |_, request| {
        let (_, body) = request.split_once("\r\n\r\n").expect("it has a body");
        seen.lock().expect("no thread panics").push(serde_json::from_str::<Value>(body).expect("JSON"));
        None
    });
    succeed(&watched, "push in p/");

    for folder in ["a", "b"] {
        assert_eq!(
            revisions(&caller, &format!("p/{folder}/00000")),
            revisions(&caller, &format!("p/{folder}/00599"))
        );
    }
    let transactions = transactions.lock().expect("no thread panics");
    let names = |transaction: &Value, verb: &str| -> Vec<Value> {
        transaction["then"].as_array().expect("a list").iter().map(|step| step[verb].clone()).collect()
    };
    assert_eq!(names(&transactions[0], "put"), ["p/", "p/large/"]);
    assert_eq!(names(transactions.last().expect("there are some"), "delete"), ["p/large/", "p/"]);
}

#[test]
fn three_megabytes_are_one_transaction_unless_a_proxy_refuses_that() {
    let (_cluster, caller) = start(&[]);
    create_many_files(&caller, 30, &"v".repeat(100_000));
    succeed(&caller, "push in p/");
    assert_eq!(revisions(&caller, "p/00000"), revisions(&caller, "p/00029"));

    let (limited, _) =
        Proxy::start(
            &caller,
            |_, request| if request.len() > 1 << 20 { Some(TOO_LARGE.to_owned()) } else { None },
        );
    succeed(&limited, "push in q/");
    assert_eq!(succeed(&caller, "keys q/ --count"), "30\n");
    assert!(succeed(&caller, "history q/").contains("delete"), "it had a mark");
}

#[test]
fn a_subfolder_that_a_proxy_splits_gets_a_mark() {
    let (_cluster, caller) = start(&[]);
    create_many_files(&caller, 30, &"v".repeat(100_000));
    fs::create_dir(caller.directory.join("site")).expect("there is space");
    fs::rename(caller.directory.join("in"), caller.directory.join("site/large")).expect("it exists");
    let (limited, _) = Proxy::start(&caller, |_, request| {
        if request.len() > 1 << 20 {
            return Some(TOO_LARGE.to_owned());
        }
        if request.contains("p/large/00029") { Some(DISK_FULL.to_owned()) } else { None }
    });
    assert_eq!(run(&limited, "push site p/").0, 1);
    assert!(has_key(&caller, "p/large/00000") && has_key(&caller, "p/large/"));
}

#[test]
fn a_change_without_a_mark_says_so_and_leaves_a_key_of_that_name_alone() {
    let (_cluster, caller) = with_old_folder();
    put(caller.node, "p/", "");
    let before = succeed(&caller, "get p/ --revision");
    let (code, _, errors) = run(&caller, "push in p/");
    assert!(code == 0 && errors.contains("it gets no mark, because p/ is a key"), "{errors}");
    assert_eq!(succeed(&caller, "get p/ --revision"), before);
    succeed(&caller, "pull p/ out");
}

#[test]
fn a_push_that_is_refused_at_once_leaves_no_mark() {
    let (_cluster, caller) = with_old_folder();
    let (refused, _) =
        Proxy::start(&caller, |number, _| if number == 1 { Some(DISK_FULL.to_owned()) } else { None });
    assert_eq!(run(&refused, "push in p/").0, 1);
    assert_eq!(distinct_values(&caller, "p/"), ["old"]);

    create_files(&caller, &[("large", &"v".repeat((1 << 20) + 1))]);
    let (code, _, errors) = run(&caller, "push in p/");
    assert!(code == 1 && errors.contains("the value of p/large is too large"), "{errors}");
    assert_eq!(distinct_values(&caller, "p/"), ["old"]);
}

#[test]
fn no_command_copies_a_mark() {
    let (_cluster, caller) = with_old_folder();
    push_half(&caller);
    let warning = "was taken in the middle of a large change of p/";
    let (code, _, errors) = run(&caller, "backup saved");
    assert!(code == 0 && errors.contains(warning), "{errors}");
    write(caller.directory.join("export"), succeed(&caller, "get --prefix p/"));
    let marked_at = succeed(&caller, "get p/00000 --revision");
    let output = succeed(&caller, "push in p/");
    let (_, ended_at) = output.rsplit_once("revision ").expect("it names one");

    let (code, _, errors) = run(&caller, "import export --overwrite");
    assert!(code == 2 && errors.contains(warning), "{errors}");
    for line in [
        format!("undo --prefix p/ --to-rev {}", marked_at.trim()),
        format!("get --prefix p/ --at {}", marked_at.trim()),
        format!("undo --rev {}", ended_at.trim()),
    ] {
        let (code, _, errors) = run(&caller, &line);
        assert!(code == 1 && errors.contains("a large change"), "{line}: {errors}");
    }
    for line in ["import export --overwrite --force", "restore --merge saved --prefix p/"] {
        succeed(&caller, line);
        assert!(!has_key(&caller, "p/"), "{line}");
    }
}

#[test]
fn a_large_restore_and_a_large_undo_have_a_mark_too() {
    for command in ["restore --merge saved --prefix p/", "undo --prefix p/ --to-rev 4"] {
        let (_cluster, caller) = with_old_folder();
        succeed(&caller, "backup saved");
        succeed(&caller, "push in p/");
        assert_eq!(run(&stopping_halfway(&caller), command).0, 1, "{command}");
        assert!(has_key(&caller, "p/"), "{command}");
        succeed(&caller, command);
        assert_eq!(distinct_values(&caller, "p/"), ["old"], "{command}");
    }
}

#[test]
fn a_large_push_prints_the_command_that_takes_all_of_it_back() {
    let (_cluster, caller) = with_old_folder();
    let (_, _, errors) = run(&caller, "push in p/");
    let (_, command) = errors.trim().rsplit_once("to take all of it back: keva ").expect("it is named");
    let report = succeed(&caller, command);
    assert!(report.contains("2500 keys: 2500 restored\n"), "{report}");
    assert_eq!(distinct_values(&caller, "p/"), ["old"]);

    let (_, command) = report.trim().rsplit_once("keva ").expect("it is named");
    succeed(&caller, command);
    assert_eq!(distinct_values(&caller, "p/"), ["new"]);
}

#[test]
fn the_way_back_of_a_large_import_names_its_folder() {
    let (_cluster, caller) = start(&[]);
    let fields: Vec<String> =
        (0..FILES).map(|number| format!("\"host{}/{number}\": 1", number % 10)).collect();
    write(caller.directory.join("file.json"), format!("{{{}}}", fields.join(",")));
    let (_, _, errors) = run(&caller, "import file.json --prefix p/");
    let (_, command) = errors.trim().rsplit_once("to take all of it back: keva ").expect("it is named");
    succeed(&caller, command);
    assert_eq!(succeed(&caller, "keys --count"), "0\n");
}

#[test]
fn a_push_that_exceeds_the_history_promises_no_undo() {
    let (_cluster, caller) = with_old_folder();
    succeed(&caller, "history --keep 512KiB");
    let (code, _, errors) = run(&caller, "push in p/");
    assert!(code == 0 && errors.contains("it exceeds the history"), "{errors}");
}

#[test]
fn an_undo_notices_a_batch_that_comes_after_it_has_read_the_history() {
    let (_cluster, caller) = with_old_folder();
    push_half(&caller);
    let node = caller.node;
    let (overtaken, _) = Proxy::start(&caller, move |number, _| {
        if number == 0 {
            put(node, "p/01500", "new");
        }
        None
    });
    let (code, _, errors) = run(&overtaken, "undo --prefix p/ --to-rev 4");
    assert!(code == 2 && errors.contains("run the undo again") && has_key(&caller, "p/"), "{errors}");
    succeed(&caller, "undo --prefix p/ --to-rev 4");
    assert_eq!(distinct_values(&caller, "p/"), ["old"]);
}

#[test]
fn a_command_for_a_part_of_the_folder_leaves_its_mark() {
    let (_cluster, caller) = with_old_folder();
    succeed(&caller, "backup saved");
    succeed(&caller, "push in p/");
    let (refused, _) =
        Proxy::start(&caller, |number, _| if number == 1 { Some(DISK_FULL.to_owned()) } else { None });
    assert_eq!(run(&refused, "restore --merge saved --prefix p/").0, 1);
    assert!(!has_key(&caller, "p/"), "nothing was written");

    assert_eq!(run(&stopping_halfway(&caller), "restore --merge saved --prefix p/").0, 1);
    for line in ["restore --merge saved --key p/02499", "push in p/ --delete --exclude 009*"] {
        let (code, _, errors) = run(&caller, line);
        assert!(code == 2 && errors.contains(UNFINISHED), "{line}: {errors}");
    }
}

#[test]
fn force_takes_the_marks_of_subfolders_over_too() {
    let (_cluster, caller) = start(&[]);
    create_many_files(&caller, FILES, "new");
    fs::create_dir(caller.directory.join("site")).expect("there is space");
    fs::rename(caller.directory.join("in"), caller.directory.join("site/large")).expect("it exists");
    write(caller.directory.join("site/small"), "new");
    assert_eq!(run(&stopping_halfway(&caller), "push site p/").0, 1);
    assert!(has_key(&caller, "p/large/"));

    create_files(&caller, &[("small", "other")]);
    succeed(&caller, "push in p/ --force");
    assert!(!has_key(&caller, "p/") && !has_key(&caller, "p/large/"));
}
