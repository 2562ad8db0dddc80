//! No response depends on keys that its client may not read.

use keva::common::config::Rights;
use keva::common::secrets::Token;
use proptest::prelude::*;

use crate::rights::{TXN, bearer, client, rights};

const KEYS: [&str; 6] = ["a", "a/b", "a/c", "ab", "b", "b/c"];

fn requests() -> impl Strategy<Value = (&'static str, String, String, String)> {
    let key = proptest::sample::select(&KEYS[..]);
    let condition =
        proptest::sample::select(&["", "If-Match: *\r\n", "If-None-Match: *\r\n", "If-Match: \"3\"\r\n"][..]);
    let json = "Accept: application/json\r\n";
    (0..21, key.clone(), key, condition).prop_map(move |(kind, key, other, condition)| {
        let at = |query: &str| format!("/v1/storage/key/{key}{query}");
        let list = |query: &str| format!("/v1/storage/keys?prefix={key}{query}");
        let txn = |body: String| ("POST", TXN.to_owned(), "", body);
        let (method, target, headers, body) = match kind {
            0 => ("GET", at(""), condition, String::new()),
            1 => ("HEAD", at(""), condition, String::new()),
            2 => ("PUT", at(""), condition, "1".into()),
            3 => ("POST", at("?append"), condition, "1".into()),
            4 => ("POST", at("?add=1"), condition, String::new()),
            5 => ("DELETE", at(""), condition, String::new()),
            6 => ("GET", list("&values"), json, String::new()),
            7 => ("GET", list("&count"), "", String::new()),
            8 => ("GET", format!("/v1/storage/keys?start={key}&end={other}"), "", String::new()),
            9 => ("GET", list(&format!("&after={other}")), "", String::new()),
            10 => ("DELETE", list(""), "", String::new()),
            11 => ("GET", at("?wait=1s"), condition, String::new()),
            12 => txn(format!(r#"{{"if":[{{"key":"{key}","value":"1"}}],"then":[{{"get":"{other}"}}]}}"#)),
            13 => ("PUT", at("?slots=1"), "", "1".into()),
            14 => ("POST", at("?renew&ttl=1h"), "", String::new()),
            15 => ("POST", list("&renew&ttl=1h"), "", String::new()),
            16 => ("GET", at("?history&values"), json, String::new()),
            17 => ("GET", at("?rev=7"), "", String::new()),
            18 => ("GET", "/v1/storage/keys?history&values".to_owned(), json, String::new()),
            19 => ("DELETE", at("?forget"), condition, String::new()),
            _ => txn(format!(r#"{{"then":[{{"put":"{key}","value":"2"}}],"else":[{{"get":"{other}"}}]}}"#)),
        };
        (method, target, headers.to_owned(), body)
    })
}

proptest! {
    // For any request and any rights, the response does not depend on keys that the client may not read.
    #[test]
    fn answers_tell_nothing_of_other_keys(
        read in proptest::collection::vec(proptest::sample::select(&["a", "a/", "ab", "b/c", "c"][..]), 0..3),
        write in proptest::collection::vec(proptest::sample::select(&["a/b", "b", "a/"][..]), 0..2),
        there in proptest::collection::vec(any::<bool>(), KEYS.len()),
        elsewhere in proptest::collection::vec(any::<bool>(), KEYS.len()),
        requests in proptest::collection::vec(requests(), 1..12),
    ) {
        let (token, root) = (Token::random(), Token::random());
        let rights = rights(&read, &write);
        let world = |is_other: bool| {
            let mut client = client(&[(&token, rights.clone()), (&root, Rights::all())], None);
            for (position, key) in KEYS.iter().enumerate() {
                let is_hidden = !rights.may_read(key);
                let is_there = if is_other && is_hidden { elsewhere[position] } else { there[position] };
                let (method, value) = if is_there { ("PUT", "1") } else { ("DELETE", "") };
                let value = if is_other && is_hidden && is_there { "other" } else { value };
                client.tell(method, &format!("/v1/storage/key/{key}"), &bearer(&root), value);
            }
            client
        };
        let (mut one, mut other) = (world(false), world(true));
        for (method, target, headers, body) in requests {
            let headers = headers + &bearer(&token);
            let answers = [&mut one, &mut other].map(|client| client.tell(method, &target, &headers, &body));
            prop_assert_eq!(&answers[0], &answers[1], "{} {} {} by {:?}", method, target, body, rights);
        }
    }
}
