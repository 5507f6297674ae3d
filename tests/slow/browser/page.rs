//! Drives one tab of headless Chromium with the DevTools protocol.

use super::chromium;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use tempfile::TempDir;
use testkit::{PATIENCE, Running, within_patience};

/// Chromium reads commands from descriptor 3 and writes to descriptor 4.
const WITH_PIPES: &str = r#"exec "$@" --remote-debugging-pipe 3<&0 4<&0"#;

/// A tab. Its methods panic if a script has failed or has violated the content security policy.
pub(super) struct Page {
    connection: BufReader<UnixStream>,
    session: Option<Value>,
    last_id: u64,
    browser: Running,
    _profile: TempDir,
}

impl Page {
    /// Starts a browser that shows the dashboard on this port.
    pub(super) fn open(port: u16) -> Page {
        let profile = tempfile::tempdir().expect("a directory");
        let (ours, theirs) = UnixStream::pair().expect("sockets");
        ours.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        let chromium = chromium(profile.path());
        let browser = Running::start(
            Command::new("sh")
                .args(["-c", WITH_PIPES, "sh"])
                .arg(chromium.get_program())
                .args(chromium.get_args())
                .args(["--window-size=1280,900", "about:blank"])
                .stdin(Stdio::from(OwnedFd::from(theirs))),
        );
        let connection = BufReader::new(ours);
        let mut page = Page { connection, session: None, last_id: 0, browser, _profile: profile };
        let tab = page.call("Target.createTarget", &json!({ "url": "about:blank" }));
        let attach = json!({ "targetId": tab["targetId"], "flatten": true });
        page.session = Some(page.call("Target.attachToTarget", &attach)["sessionId"].take());
        page.call("Runtime.enable", &json!({}));
        page.call("Log.enable", &json!({}));
        page.call("Page.navigate", &json!({ "url": format!("http://127.0.0.1:{port}/") }));
        page
    }

    /// Follows a link within the dashboard.
    pub(super) fn go(&mut self, route: &str) {
        self.wait_until(&format!("location.hash = {}", json!(format!("#/{route}"))));
    }

    /// Waits for an element that matches the selector and contains the text.
    #[track_caller]
    pub(super) fn expect(&mut self, selector: &str, text: &str) {
        self.wait_until(&element(selector, text));
    }

    /// Waits for such an element and clicks it.
    #[track_caller]
    pub(super) fn click(&mut self, selector: &str, text: &str) {
        self.wait_until(&format!("{}.click(), true", element(selector, text)));
    }

    /// Clicks a button that reloads the page, and waits for the new document.
    #[track_caller]
    pub(super) fn click_and_reload(&mut self, text: &str) {
        self.wait_until("window.isOldDocument = true");
        self.click("button", text);
        self.wait_until("!window.isOldDocument");
    }

    /// Waits for the form field with this name and sets its value.
    #[track_caller]
    pub(super) fn fill(&mut self, name: &str, value: &str) {
        let field = element(&format!("[name={name}]"), "");
        self.wait_until(&format!("{field}.value = {}", json!(value)));
    }

    /// The texts of the elements that match the selector.
    pub(super) fn texts(&mut self, selector: &str) -> Vec<String> {
        let all = format!("[...document.querySelectorAll({})]", json!(selector));
        let texts = self.evaluate(&format!("JSON.stringify({all}.map(e => e.textContent))"));
        serde_json::from_str(texts.as_str().unwrap_or("[]")).expect("JSON")
    }

    /// Waits for an element, and returns its left, top, right and bottom edges in pixels.
    #[track_caller]
    pub(super) fn edges(&mut self, selector: &str, text: &str) -> [f64; 4] {
        let sides = "['left', 'top', 'right', 'bottom']";
        let rectangle = format!("{}.getBoundingClientRect()", element(selector, text));
        self.wait_until(&format!("window.edges = {sides}.map(side => {rectangle}[side])"));
        [0, 1, 2, 3].map(|i| self.evaluate(&format!("edges[{i}]")).as_f64().expect("a number"))
    }

    /// Moves the mouse to these coordinates.
    pub(super) fn point_at(&mut self, x: f64, y: f64) {
        self.call("Input.dispatchMouseEvent", &json!({ "type": "mouseMoved", "x": x, "y": y }));
    }

    /// Sets the width of the window, and makes it tall enough to show a page without scrolling.
    pub(super) fn resize(&mut self, width: u32) {
        let size =
            json!({ "width": width, "height": 4500, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", &size);
        self.wait_until(&format!("innerWidth === {width}"));
    }

    /// The whole document, including attributes and hidden elements.
    pub(super) fn html(&mut self) -> String {
        self.evaluate("document.body.outerHTML").as_str().expect("a document").to_owned()
    }

    #[track_caller]
    fn wait_until(&mut self, condition: &str) {
        let holds = within_patience(|| self.evaluate(&format!("!!({condition})")) == true);
        assert!(holds, "never: {condition}\n{}", self.evaluate("document.body.innerText"));
    }

    /// Returns null if the expression throws or the page is being replaced.
    pub(super) fn evaluate(&mut self, expression: &str) -> Value {
        self.call("Runtime.evaluate", &json!({ "expression": expression }))["result"]["value"]
            .take()
    }

    fn call(&mut self, method: &str, params: &Value) -> Value {
        self.last_id += 1;
        let mut request = json!({ "id": self.last_id, "method": method, "params": params });
        if let Some(session) = &self.session {
            request["sessionId"] = session.clone();
        }
        let request = format!("{request}\0");
        self.connection.get_mut().write_all(request.as_bytes()).expect("Chromium is running");
        loop {
            let mut bytes = Vec::new();
            self.connection.read_until(0, &mut bytes).expect("Chromium replies");
            assert_eq!(bytes.pop(), Some(0), "Chromium has exited");
            let mut message: Value = serde_json::from_slice(&bytes).expect("JSON");
            assert!(!is_script_error(&message), "{message:#}");
            if message["id"] == self.last_id {
                return message["result"].take();
            }
        }
    }
}

impl Drop for Page {
    /// Closing the connection lets Chromium end its child processes before the profile is removed.
    fn drop(&mut self) {
        let _ = self.connection.get_ref().shutdown(Shutdown::Both);
        within_patience(|| !matches!(self.browser.0.try_wait(), Ok(None)));
    }
}

fn element(selector: &str, text: &str) -> String {
    let (selector, text) = (json!(selector), json!(text));
    format!("[...document.querySelectorAll({selector})].find(e => e.textContent.includes({text}))")
}

fn is_script_error(event: &Value) -> bool {
    let entry = &event["params"]["entry"];
    // Chromium also logs expected responses, such as the 401 for a wrong password.
    event["method"] == "Runtime.exceptionThrown"
        || (entry["level"] == "error" && entry["source"] != "network")
}
