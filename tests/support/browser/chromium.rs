//! Headless Chromium, controlled through the DevTools protocol.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use serde_json::{Value, json};

use super::{Driver, HEIGHT, downloads_in};
use crate::launch;

/// The bit of the key Shift among the modifiers of an event.
const SHIFT: u8 = 8;

pub(super) struct Chromium {
    process: Child,
    input: Option<ChildStdin>,
    output: BufReader<ChildStdout>,
    /// The DevTools session of the page.
    session: Option<String>,
    calls: u64,
}

impl Chromium {
    /// `None`: there is no Chromium on this machine.
    pub(super) fn start(home: &Path) -> Option<Chromium> {
        Command::new("chromium").arg("--version").output().ok()?;
        // The protocol is spoken on the descriptors 3 and 4.
        let script = "exec chromium --headless --no-sandbox --disable-gpu --remote-debugging-pipe \
                      --window-size=1400,900 --ignore-certificate-errors \
                      --user-data-dir=\"$HOME\" about:blank 3<&0 4>&1 >/dev/null 2>&1";
        let mut process = launch::command("sh")
            .args(["-c", script])
            .env("HOME", home)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("there is a shell");
        let (input, output) = (process.stdin.take(), process.stdout.take().expect("piped"));
        let output = BufReader::new(output);
        let mut browser = Chromium { process, input, output, session: None, calls: 0 };
        let targets = browser.call("Target.getTargets", json!({}));
        let pages = targets["targetInfos"].as_array().expect("a list");
        let page =
            pages.iter().find(|target| target["type"] == "page").expect("the page of the command line");
        let wanted = json!({ "targetId": page["targetId"], "flatten": true });
        browser.session = browser.call("Target.attachToTarget", wanted)["sessionId"].as_str().map(Into::into);
        let downloads = json!({ "behavior": "allow", "downloadPath": downloads_in(home) });
        browser.call("Browser.setDownloadBehavior", downloads);
        Some(browser)
    }

    /// Returns the message, and does not wait for its answer.
    fn send(&mut self, method: &str, params: Value) -> Value {
        self.calls += 1;
        let mut message = json!({ "id": self.calls, "method": method, "params": params });
        if let Some(session) = &self.session {
            message["sessionId"] = json!(session);
        }
        let input = self.input.as_mut().expect("it is there until the browser is dropped");
        write!(input, "{message}\0").expect("the browser runs");
        message
    }

    fn call(&mut self, method: &str, params: Value) -> Value {
        let message = self.send(method, params);
        loop {
            let mut bytes = Vec::new();
            self.output.read_until(0, &mut bytes).expect("the browser runs");
            bytes.pop().expect("the browser runs");
            let mut answer: Value = serde_json::from_slice(&bytes).expect("JSON");
            if answer["id"] == message["id"] {
                assert!(answer["error"].is_null(), "{message}: {answer}");
                return answer["result"].take();
            }
            self.handle_event(&answer);
        }
    }

    /// See [`Driver::cancel_logins`].
    fn handle_event(&mut self, event: &Value) {
        let request = &event["params"]["requestId"];
        if event["method"] == "Fetch.requestPaused" {
            self.send("Fetch.continueRequest", json!({ "requestId": request }));
        } else if event["method"] == "Fetch.authRequired" {
            let cancel =
                json!({ "requestId": request, "authChallengeResponse": { "response": "CancelAuth" } });
            self.send("Fetch.continueWithAuth", cancel);
        }
    }
}

impl Driver for Chromium {
    fn navigate(&mut self, url: &str) {
        self.call("Page.navigate", json!({ "url": url }));
    }

    fn address(&mut self) -> String {
        let target = self.call("Target.getTargetInfo", json!({}));
        target["targetInfo"]["url"].as_str().expect("text").to_owned()
    }

    fn run_in_new_pages(&mut self, script: &str) {
        self.call("Page.enable", json!({}));
        self.call("Page.addScriptToEvaluateOnNewDocument", json!({ "source": script }));
    }

    fn use_token(&mut self, token: &str) {
        self.call("Fetch.disable", json!({}));
        self.call("Network.enable", json!({}));
        let headers = json!({ "Authorization": format!("Bearer {token}") });
        self.call("Network.setExtraHTTPHeaders", json!({ "headers": headers }));
    }

    fn cancel_logins(&mut self) {
        self.call("Fetch.enable", json!({ "handleAuthRequests": true }));
    }

    fn picture(&mut self) -> Value {
        self.call("Page.captureScreenshot", json!({}))["data"].take()
    }

    fn emulate(&mut self, width: u32, scheme: &str) {
        let size = json!({ "width": width, "height": HEIGHT, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", size);
        let features = json!([{ "name": "prefers-color-scheme", "value": scheme }]);
        self.call("Emulation.setEmulatedMedia", json!({ "features": features }));
    }

    fn press(&mut self, key: &str) {
        let (key, modifiers) = if key == "Shift-Tab" { ("Tab", SHIFT) } else { (key, 0) };
        let (code, text) = match key {
            "Tab" => (9, ""),
            "Enter" => (13, "\r"),
            "Escape" => (27, ""),
            "/" => (191, "/"),
            _ => panic!("there is no key {key} here"),
        };
        for kind in ["keyDown", "keyUp"] {
            let event = json!({ "type": kind, "key": key, "windowsVirtualKeyCode": code, "text": text, "modifiers": modifiers });
            self.call("Input.dispatchKeyEvent", event);
        }
    }

    fn type_text(&mut self, text: &str) {
        self.call("Input.insertText", json!({ "text": text }));
    }

    fn run(&mut self, script: &str) -> Value {
        let mut answer = self.call(
            "Runtime.evaluate",
            json!({ "expression": script, "returnByValue": true, "awaitPromise": true }),
        );
        assert!(answer["exceptionDetails"].is_null(), "{script}: {answer}");
        answer["result"]["value"].take()
    }
}

impl Drop for Chromium {
    fn drop(&mut self) {
        // Chromium and its child processes exit when this pipe closes.
        self.input = None;
        let _ = self.process.wait();
    }
}
