//! The button Delete folder.

use serde_json::json;

use super::{Console, get, put, url};
use support::cluster::Cluster;
use support::http_client::HttpClient;

fn names(client: &mut HttpClient) -> String {
    client.ask("GET", "/v1/storage/keys", &[], b"").text()
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_folder_is_deleted_without_its_neighbours_and_comes_back() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    for key in ["a%20b%2B", "a%20b%2B/%3Cimg%3E", "a%20b%2B/deep/x", "a%20b%2B2/x"] {
        put(&mut client, key, "old");
    }
    let Some(mut console) = Console::open(&url(&cluster, 0)) else { return };
    console.sees("a b+2/");
    assert!(!console.offers("Delete folder"), "it would delete all keys");
    console.load(&format!("{}#/keys?prefix=a%20b%2B", url(&cluster, 0)));
    console.sees("Keys a b+ ");
    console.sees("a b+2/");
    assert!(!console.offers("Delete folder"), "it would delete the neighbours");

    console.click("a b+/");
    console.fill("Search names in this folder", "deep");
    console.sees("deep/x");
    assert!(!console.offers("Delete folder"), "it would delete more than the results");
    console.fill("Search names in this folder", "");
    console.click("Delete folder");
    console.answer("Delete a b+/ with 2 keys?", "Cancel");
    assert_eq!(names(&mut client).lines().count(), 4);

    console.enter("Delete folder");
    console.sees("You can undo this afterwards");
    console.check_view();
    put(&mut client, "a%20b%2B/late", "old");
    console.click("Delete 2 keys");
    console.answer("The folder has changed meanwhile, so nothing was deleted.", "Delete 3 keys");
    console.sees("This folder was deleted");
    assert_eq!(names(&mut client).lines().count(), 2);
    console.check_view();

    console.enter("Undo");
    console.answer("gets its earlier value: old", "Undo");
    console.sees("Undone for 3 keys.");
    assert_eq!(get(&mut client, "a%20b%2B/deep/x"), "old");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn the_question_says_what_an_undo_cannot_bring_back() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    assert_eq!(client.ask("POST", "/v1/cluster/history?keep=512KiB", &[], b"").status, 200);
    for round in 0..3 {
        let puts =
            (0..1000).map(|number| json!({ "put": format!("terraform/{round}/{number}"), "value": "v" }));
        let body = json!({ "then": Vec::from_iter(puts) }).to_string();
        assert_eq!(client.ask("POST", "/v1/storage/txn", &[], body.as_bytes()).status, 200);
    }
    put(&mut client, "terraform/z?ttl=1h", "held");

    let address = format!("{}#/keys?prefix=terraform/", url(&cluster, 0));
    let Some(mut console) = Console::open(&address) else { return };
    console.click("Delete folder");
    for warning in
        ["an undo may bring back only a part", "Some keys have a time to live", "Terraform or Patroni"]
    {
        console.sees(warning);
    }
    assert!(!console.shows("You can undo"));
    console.check_view();
    console.answer("Delete terraform/ with 3,001 keys?", "Delete 3,001 keys");
    console.sees("This folder was deleted");
    assert_eq!(names(&mut client), "");
}
