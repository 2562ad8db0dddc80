//! Headless Firefox, controlled through the protocol `WebDriver BiDi`.

use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Stdio};

use serde_json::{Value, json};
use tungstenite::{Message, WebSocket};

use super::{Driver, HEIGHT, downloads_in};
use crate::cluster::wait_for;
use crate::launch;

pub(super) struct Firefox {
    process: Child,
    socket: WebSocket<TcpStream>,
    /// The ID of the tab.
    context: Value,
    calls: u64,
    /// The answer to a question for a password. Without it, the question is cancelled.
    token: Option<String>,
}

impl Firefox {
    pub(super) fn start(home: &Path) -> Firefox {
        let preferences = [
            ("browser.download.folderList", json!(2)),
            ("browser.download.dir", json!(downloads_in(home))),
            ("browser.download.alwaysOpenPanel", json!(false)),
        ];
        let lines = preferences.map(|(name, value)| format!("user_pref({name:?}, {value});\n"));
        std::fs::write(home.join("user.js"), lines.concat()).expect("there is space");
        let process = launch::command("firefox-esr")
            .args(["--headless", "--no-remote", "--remote-debugging-port", "0", "--profile"])
            .arg(home)
            .env("HOME", home)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("apt-get install firefox-esr");

        let port = wait_for("the port of Firefox", || {
            let text = std::fs::read(home.join("WebDriverBiDiServer.json")).ok()?;
            serde_json::from_slice::<Value>(&text).ok()?["ws_port"].as_u64()
        });
        let address = format!("127.0.0.1:{port}");
        let stream = TcpStream::connect(&address).expect("Firefox listens");
        let (socket, _) =
            tungstenite::client(format!("ws://{address}/session"), stream).expect("a WebSocket");
        let mut browser = Firefox { process, socket, context: Value::Null, calls: 0, token: None };
        browser.open_session();
        browser
    }

    fn open_session(&mut self) {
        self.call(
            "session.new",
            json!({ "capabilities": { "alwaysMatch": { "acceptInsecureCerts": true } } }),
        );
        self.context = self.call("browsingContext.create", json!({ "type": "tab" }))["context"].take();
        self.call("session.subscribe", json!({ "events": ["network.authRequired"] }));
        self.call("network.addIntercept", json!({ "phases": ["authRequired"] }));
        self.emulate(1400, "light");
    }

    /// Returns the message, and does not wait for its answer.
    fn send(&mut self, method: &str, params: Value) -> Value {
        self.calls += 1;
        let message = json!({ "id": self.calls, "method": method, "params": params });
        self.socket.send(Message::text(message.to_string())).expect("the browser runs");
        message
    }

    fn call(&mut self, method: &str, params: Value) -> Value {
        let message = self.send(method, params);
        loop {
            let frame = self.socket.read().expect("the browser runs");
            let mut answer: Value = serde_json::from_slice(&frame.into_data()).expect("JSON");
            if answer["id"] == message["id"] {
                assert!(answer["error"].is_null(), "{message}: {answer}");
                return answer["result"].take();
            }
            if answer["method"] == "network.authRequired" {
                self.answer_login(&answer["params"]["request"]["request"]);
            }
        }
    }

    /// Each character stands for a key, by the table of the protocol.
    fn press_together(&mut self, keys: &str) {
        let presses = keys.chars().map(|key| json!({ "type": "keyDown", "value": key }));
        let releases = keys.chars().rev().map(|key| json!({ "type": "keyUp", "value": key }));
        let keyboard =
            json!({ "type": "key", "id": "keyboard", "actions": Vec::from_iter(presses.chain(releases)) });
        self.call("input.performActions", json!({ "context": self.context, "actions": [keyboard] }));
    }

    fn answer_login(&mut self, request: &Value) {
        let mut answer = json!({ "request": request, "action": "cancel" });
        if let Some(token) = &self.token {
            answer["action"] = json!("provideCredentials");
            answer["credentials"] = json!({ "type": "password", "username": "keva", "password": token });
        }
        self.send("network.continueWithAuth", answer);
    }
}

impl Driver for Firefox {
    fn navigate(&mut self, url: &str) {
        self.call(
            "browsingContext.navigate",
            json!({ "context": self.context, "url": url, "wait": "complete" }),
        );
    }

    fn address(&mut self) -> String {
        let tree = self.call("browsingContext.getTree", json!({ "root": self.context }));
        tree["contexts"][0]["url"].as_str().expect("text").to_owned()
    }

    fn run(&mut self, script: &str) -> Value {
        let target = json!({ "context": self.context });
        let answer = self
            .call("script.evaluate", json!({ "expression": script, "target": target, "awaitPromise": true }));
        assert!(answer["type"] == "success", "{script}: {answer}");
        plain_value(&answer["result"])
    }

    fn run_in_new_pages(&mut self, script: &str) {
        self.call(
            "script.addPreloadScript",
            json!({ "functionDeclaration": format!("() => {{ {script} }}") }),
        );
    }

    fn use_token(&mut self, token: &str) {
        self.token = Some(token.to_owned());
    }

    fn cancel_logins(&mut self) {
        self.token = None;
    }

    /// Firefox 140 cannot be told the scheme.
    fn emulate(&mut self, width: u32, _scheme: &str) {
        let viewport = json!({ "width": width, "height": HEIGHT });
        self.call("browsingContext.setViewport", json!({ "context": self.context, "viewport": viewport }));
    }

    fn press(&mut self, key: &str) {
        self.press_together(match key {
            "Tab" => "\u{e004}",
            "Shift-Tab" => "\u{e008}\u{e004}",
            "Enter" => "\u{e006}",
            "Escape" => "\u{e00c}",
            character => character,
        });
    }

    fn type_text(&mut self, text: &str) {
        for character in text.chars() {
            self.press_together(&character.to_string());
        }
    }

    fn picture(&mut self) -> Value {
        self.call("browsingContext.captureScreenshot", json!({ "context": self.context }))["data"].take()
    }
}

impl Drop for Firefox {
    fn drop(&mut self) {
        // Its child processes exit when it is gone.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The JSON of a script's result, which the protocol sends with the type of each part.
fn plain_value(typed: &Value) -> Value {
    match typed["value"].as_array() {
        Some(items) if typed["type"] == "array" => items.iter().map(plain_value).collect(),
        _ => typed["value"].clone(),
    }
}
