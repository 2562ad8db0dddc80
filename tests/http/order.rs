//! Responses leave in the order of their requests, and the memory of a connection is bounded meanwhile.

use keva::common::content_type::TEXT;
use keva::common::limits::PIPELINED_REQUESTS_MAX;
use keva::node::http::response::Response;
use keva::node::http::status::Status;
use keva::node::replica::io::Request;
use keva::node::server::client::outbox::UNSENT_BYTES_MAX;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;

use support::http::{get, parse};
use support::http_connection::BareConnection;

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    /// The node responds in any order, and the socket takes any number of bytes at a time.
    #[test]
    fn any_order_of_answers(
        steps in vec((any::<Index>(), 0usize..20_000, any::<bool>()), 1..300),
        count in 1usize..150,
        length in 0usize..40_000,
    ) {
        let mut client = BareConnection::new();
        let input: String = (0..count).map(|i| get(&i.to_string())).collect();
        client.connection.receive(client.now, input.as_bytes());
        let mut waiting = Vec::new();
        let mut taken = Vec::new();
        let mut steps = steps.iter().cycle();
        loop {
            while let Some(call) = client.next_call() {
                let Some(Request::Read { key, .. }) = call.action.request() else {
                    panic!("a read")
                };
                waiting.push((call.id, key.to_string()));
            }
            let (pick, amount, answers) = steps.next().expect("an endless iterator");
            let output = client.connection.output();
            if waiting.is_empty() && output.is_empty() {
                break;
            }
            let size = output.len().min(amount + 1);
            taken.extend_from_slice(&output[..size]);
            client.connection.sent(client.now, size);
            if (*answers || size == 0) && !waiting.is_empty() {
                let (id, key) = waiting.swap_remove(pick.index(waiting.len()));
                let body = format!("{key}{}", " ".repeat(length));
                client.connection.respond(client.now, id, Ok(Response::new(Status::OK, TEXT, body)));
            }
            prop_assert!(waiting.len() <= PIPELINED_REQUESTS_MAX);
            let held = client.connection.memory_bytes() - input.len().min(32 << 10);
            prop_assert!(held <= UNSENT_BYTES_MAX + (PIPELINED_REQUESTS_MAX + 2) * (length + 300) + (128 << 10));
        }
        let padding = " ".repeat(length);
        let answers = parse(&taken, |_| false);
        let bodies: Vec<_> = answers.iter().map(|answer| answer.body.strip_suffix(padding.as_bytes())).collect();
        let keys: Vec<String> = (0..count).map(|i| i.to_string()).collect();
        let expected: Vec<_> = keys.iter().map(|key| Some(key.as_bytes())).collect();
        prop_assert_eq!(bodies, expected);
    }
}
