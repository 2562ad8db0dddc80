//! `/help?search=`.

use support::http::Client;

const HTML: &str = "Accept: text/html\r\n";

#[test]
fn a_search_lists_links_to_sections() {
    let mut client = Client::new();
    let mut search =
        |words: &str| client.tell("GET", &format!("/help?search={words}"), "", "").text().to_owned();
    assert!(search("firewall").starts_with("/help/cluster#ports-and-the-firewall  Ports and the firewall\n"));
    assert!(search("undelete").starts_with("/help/history#undo-a-change  "), "a term of the index");
    assert!(search("Backup").starts_with("/help/backup#"), "the name of a page");
    assert_eq!(search("the").lines().count(), 20);
    assert!(search("xylophone").starts_with("The manual has nothing"));
    assert!(search(&"the-".repeat(11)).starts_with("The manual has nothing"));
    assert!(search("+").contains("Help pages at /help/TOPIC"));
}

#[test]
fn the_words_do_not_become_markup() {
    let answer = Client::new().tell("GET", "/help?search=%22%3E%3Cscript%3E", HTML, "");
    assert!(
        answer.text().contains("value=\"&quot;&gt;&lt;script&gt;\"") && !answer.text().contains("<script")
    );
    let policy = answer.header("content-security-policy").unwrap();
    assert!(policy.contains("form-action 'self'") && !policy.contains("script-src"), "{policy}");
}

/// The clock of this node stands still.
#[test]
fn searches_cannot_keep_a_node_busy() {
    let mut client = Client::new();
    for _ in 0..8 {
        assert_eq!(client.tell("GET", "/help?search=xylophone", "", "").status, 200);
    }
    for target in ["/help?search=a", "/help?timeout=1s&%73earch=a", "http://localhost/help?search=a"] {
        assert_eq!(
            client.tell("GET", target, "", "").problem(),
            (503, "too-many-searches".into()),
            "{target}"
        );
    }
    for target in ["/help", "/help?timeout=1s", "/help/api", "/v1/storage/keys?prefix=/help?search"] {
        assert_eq!(client.tell("GET", target, "", "").status, 200, "{target}");
    }
}
