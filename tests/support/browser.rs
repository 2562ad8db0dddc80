//! Headless Chromium, controlled through the DevTools protocol.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::cluster::wait_until;
use super::launch;

/// A browser with one page. Dropping it ends the process.
#[derive(Debug)]
pub struct Browser {
    process: Child,
    input: Option<ChildStdin>,
    output: BufReader<ChildStdout>,
    /// The DevTools session of the page.
    session: Option<String>,
    calls: u64,
    _home: TempDir,
}

impl Browser {
    /// `None`: there is no Chromium on this machine.
    pub fn start() -> Option<Browser> {
        Command::new("chromium").arg("--version").output().ok()?;
        let home = tempfile::tempdir().expect("a scratch directory");
        // The protocol is spoken on the descriptors 3 and 4.
        let script = "exec chromium --headless --no-sandbox --disable-gpu --remote-debugging-pipe \
                      --window-size=1400,900 --ignore-certificate-errors \
                      --user-data-dir=\"$HOME\" about:blank 3<&0 4>&1 >/dev/null 2>&1";
        let mut process = launch::command("sh")
            .args(["-c", script])
            .env("HOME", home.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("there is a shell");
        let (input, output) = (process.stdin.take(), process.stdout.take().expect("piped"));
        let output = BufReader::new(output);
        let mut browser = Browser { process, input, output, session: None, calls: 0, _home: home };
        let targets = browser.call("Target.getTargets", json!({}));
        let pages = targets["targetInfos"].as_array().expect("a list");
        let page =
            pages.iter().find(|target| target["type"] == "page").expect("the page of the command line");
        let wanted = json!({ "targetId": page["targetId"], "flatten": true });
        browser.session = browser.call("Target.attachToTarget", wanted)["sessionId"].as_str().map(Into::into);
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

    /// See [`Browser::open_and_cancel_login`].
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

    /// Opens a page as a user does who cancels the browser's question for a password.
    pub fn open_and_cancel_login(&mut self, url: &str) {
        self.call("Fetch.enable", json!({ "handleAuthRequests": true }));
        self.open(url);
        self.call("Fetch.disable", json!({}));
    }

    /// Opens a page.
    pub fn open(&mut self, url: &str) {
        self.call("Page.navigate", json!({ "url": url }));
        self.wait("document.readyState === 'complete'");
    }

    /// Runs a script in each page that is opened later, before the page's own.
    pub fn run_in_new_pages(&mut self, script: &str) {
        self.call("Page.enable", json!({}));
        self.call("Page.addScriptToEvaluateOnNewDocument", json!({ "source": script }));
    }

    /// Waits until the browser shows this URL.
    pub fn wait_address(&mut self, url: &str) {
        wait_until(url, || self.call("Target.getTargetInfo", json!({}))["targetInfo"]["url"] == url);
    }

    /// Sends this token with every request, as if the user had typed it when the browser asked.
    pub fn use_token(&mut self, token: &str) {
        self.call("Network.enable", json!({}));
        let headers = json!({ "Authorization": format!("Bearer {token}") });
        self.call("Network.setExtraHTTPHeaders", json!({ "headers": headers }));
    }

    /// Saves downloads in this directory.
    pub fn download_to(&mut self, directory: &Path) {
        self.call("Browser.setDownloadBehavior", json!({ "behavior": "allow", "downloadPath": directory }));
    }

    /// Sets the width of the window, and `light` or `dark`.
    pub fn emulate(&mut self, width: u32, scheme: &str) {
        let size = json!({ "width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", size);
        let features = json!([{ "name": "prefers-color-scheme", "value": scheme }]);
        self.call("Emulation.setEmulatedMedia", json!({ "features": features }));
    }

    /// Presses `Tab`, `Enter`, `Escape` or `/`.
    pub fn press(&mut self, key: &str) {
        let (code, text) = match key {
            "Tab" => (9, ""),
            "Enter" => (13, "\r"),
            "Escape" => (27, ""),
            "/" => (191, "/"),
            _ => panic!("there is no key {key} here"),
        };
        for kind in ["keyDown", "keyUp"] {
            let event = json!({ "type": kind, "key": key, "windowsVirtualKeyCode": code, "text": text });
            self.call("Input.dispatchKeyEvent", event);
        }
    }

    /// Types into the element that has the focus.
    pub fn type_text(&mut self, text: &str) {
        self.call("Input.insertText", json!({ "text": text }));
    }

    /// Evaluates a script in the page, and returns its result. A promise is awaited.
    pub fn run(&mut self, script: &str) -> Value {
        let mut answer = self.call(
            "Runtime.evaluate",
            json!({ "expression": script, "returnByValue": true, "awaitPromise": true }),
        );
        assert!(answer["exceptionDetails"].is_null(), "{script}: {answer}");
        answer["result"]["value"].take()
    }

    /// Waits until something holds in the page.
    pub fn wait(&mut self, condition: &str) {
        wait_until(condition, || self.run(condition) == true);
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Chromium and its child processes exit when this pipe closes.
        self.input = None;
        let _ = self.process.wait();
    }
}
