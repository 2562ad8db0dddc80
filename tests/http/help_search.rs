//! `/help?search=`.

use support::http::Client;

const HTML: &str = "Accept: text/html\r\n";
/// Whole lines of the program, below the headings of the page `troubleshooting` that explain them.
const MESSAGES: &str = include_str!("troubleshooting.txt");

/// The lines of the results. Each search has its own node, because a node limits its searches.
fn results(query: &str) -> Vec<String> {
    let encoded: Vec<String> = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let answer = Client::new().tell("GET", &format!("/help?search={}", encoded.concat()), "", "");
    answer.text().lines().map(String::from).collect()
}

/// Each heading of a text, with the lines below it.
fn sections(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split("## ").skip(1).map(|section| section.split_once('\n').expect("a heading"))
}

#[test]
fn each_message_finds_its_section_among_the_first_three() {
    for (heading, lines) in sections(MESSAGES) {
        for message in lines.lines().filter(|line| !line.is_empty()) {
            let found = results(message);
            let is_wanted =
                |line: &String| line.starts_with("/help/troubleshooting#") && line.ends_with(heading);
            assert!(found.iter().take(3).any(is_wanted), "{message}: {found:#?}");
        }
    }
}

/// A single word in code is the name of a state, and no message.
#[test]
fn each_message_of_the_troubleshooting_page_has_a_sample() {
    for (heading, text) in sections(keva::common::help::text("troubleshooting").unwrap()) {
        let (_, samples) = sections(MESSAGES).find(|(other, _)| *other == heading).expect(heading);
        let rows = text.lines().filter(|line| line.starts_with("| `") && !line.ends_with("| What to do |"));
        for (cell, _) in rows.filter_map(|row| row.split_once(" | ")) {
            for message in cell.split('`').skip(1).step_by(2).filter(|code| code.contains(' ')) {
                let is_sample = |line: &str| message.split("...").all(|part| line.contains(part));
                assert!(samples.lines().any(is_sample), "troubleshooting.txt lacks: {message}");
            }
        }
    }
}

#[test]
fn a_long_question_finds_a_section_that_lacks_some_of_its_words() {
    let found = results("which ports must I open in the firewall between the nodes of my cluster at home");
    assert!(found.iter().take(3).any(|line| line.ends_with("Ports and the firewall")), "{found:#?}");
}

#[test]
fn the_words_of_users_find_their_section_among_the_first_three() {
    for (query, heading) in [
        ("disaster recovery", "Restore after the loss of all hosts"),
        ("disaster recovery", "Recover from a lost majority"),
        ("restore a backup", "Restore after the loss of all hosts"),
        ("How do I restore my backup?", "Restore some keys"),
        ("logout", "Log in from another host"),
        ("log out", "Log in from another host"),
        ("slow request from 10.20.30.41:51234 web17 db23", "Requests are slow"),
    ] {
        let found = results(query);
        assert!(found.iter().take(3).any(|line| line.ends_with(heading)), "{query}: {found:#?}");
    }
}

#[test]
fn nonsense_finds_nothing() {
    for query in [
        "the xylophone is in the garden",
        "lorem ipsum dolor sit amet",
        "my cat has eaten a purple banana and now it sings",
        "<img src=x onerror='document.title = \"run\"'>",
        "--wait-for-the-leader",
    ] {
        let found = results(query);
        assert!(found[0].starts_with("The manual has nothing"), "{query}: {found:#?}");
    }
}

#[test]
fn a_browser_gets_a_page_for_a_missing_topic() {
    let answer = Client::new().tell("GET", "/help/nope", HTML, "");
    assert_eq!((answer.status, answer.header("content-type")), (404, Some("text/html; charset=utf-8")));
    assert!(answer.text().contains("<a href=\"/help\">all pages of the help</a>"));
    assert_eq!(Client::new().tell("GET", "/help/nope", "", "").problem(), (404, "no-such-path".into()));
}

#[test]
fn a_word_of_the_index_is_a_topic_if_it_has_one_meaning() {
    let mut client = Client::new();
    for (word, page) in [("firewall", "cluster"), ("disks", "recovery")] {
        let answer = client.tell("GET", &format!("/help/{word}"), "", "");
        assert_eq!(Some(answer.text()), keva::common::help::text(page), "{word}");
    }
    assert_eq!(client.tell("GET", "/help/lost", "", "").problem(), (404, "no-such-path".into()));
}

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
