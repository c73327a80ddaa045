//! Drives headless Chromium through the DevTools protocol on a pipe.

use std::{
    env, fs,
    io::{BufRead, BufReader, Write},
    path::Path,
    process::{ChildStdin, ChildStdout, Command, Stdio},
    thread,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use milena_test_nodes::{PATIENCE, Process, until};
use serde_json::{Value, json};

/// Starts Chromium, which reads descriptor 3 and writes descriptor 4. It resolves no names, so it reaches only
/// 127.0.0.1.
const START: &str = "exec chromium --headless --no-sandbox --disable-gpu --disable-dev-shm-usage --no-first-run \
    --no-proxy-server --disable-background-networking --disable-component-update --window-size=1000,700 \
    --force-prefers-reduced-motion --renderer-process-limit=1 --disable-extensions --disable-breakpad \
    --host-resolver-rules='MAP * ~NOTFOUND, EXCLUDE 127.0.0.1' --remote-debugging-pipe --user-data-dir=\"$0\" \
    3<&0 4>&1 </dev/null >/dev/null 2>&1";

pub(crate) struct Browser {
    process: Process,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    session: Option<Value>,
    calls: u64,
    /// Exceptions of the script, and violations of the content security policy.
    pub(crate) complaints: Vec<Value>,
}

impl Browser {
    pub(crate) fn start(dir: &Path) -> Self {
        let mut command = Command::new("sh");
        command.args(["-c", START]).arg(dir.join("chromium")).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = Process::try_spawn_uncaptured("chromium", &mut command).unwrap();
        let (input, output) = (process.take_stdin(), BufReader::new(process.take_stdout()));
        let mut browser = Self { process, input, output, session: None, calls: 0, complaints: Vec::new() };

        let target = browser.call("Target.createTarget", json!({"url": "about:blank"}));
        let attached = browser.call("Target.attachToTarget", json!({"targetId": target["targetId"], "flatten": true}));
        browser.session = Some(attached["sessionId"].clone());
        for domain in ["Runtime", "Log"] {
            browser.call(&format!("{domain}.enable"), json!({}));
        }
        browser
    }

    /// Calls a DevTools method. Returns null if the call fails, which can happen while a page loads.
    pub(crate) fn call(&mut self, method: &str, parameters: Value) -> Value {
        self.calls += 1;
        let mut call = json!({"id": self.calls, "method": method, "params": parameters});
        if let Some(session) = &self.session {
            call["sessionId"] = session.clone();
        }
        self.input.write_all(format!("{call}\0").as_bytes()).expect("chromium runs");

        loop {
            let mut bytes = Vec::new();
            self.output.read_until(0, &mut bytes).unwrap();
            bytes.pop().expect("chromium runs");
            let mut message: Value = serde_json::from_slice(&bytes).unwrap();
            if message["id"] == self.calls {
                return message["result"].take();
            }
            if message["method"] == "Runtime.exceptionThrown" || message["params"]["entry"]["source"] == "security" {
                self.complaints.push(message);
            }
        }
    }

    pub(crate) fn evaluate(&mut self, expression: &str) -> Value {
        let mut outcome = self.call("Runtime.evaluate", json!({"expression": expression, "returnByValue": true}));
        outcome.pointer_mut("/result/value").map(Value::take).unwrap_or_default()
    }

    /// Waits for a loaded page on which the expression is neither null nor false.
    #[track_caller]
    pub(crate) fn wait(&mut self, expression: &str) -> Value {
        let guarded = format!("document.readyState == 'complete' && ({expression})");
        until(expression, || Some(self.evaluate(&guarded)).filter(|value| !value.is_null() && *value != false))
    }

    #[track_caller]
    pub(crate) fn wait_for_text(&mut self, selector: &str, text: &str) {
        self.wait(&format!("{} != null", find(selector, text)));
    }

    /// Runs a step that loads another page, and waits for that page.
    #[track_caller]
    pub(crate) fn leave(&mut self, step: impl FnOnce(&mut Self)) {
        self.wait("window.isOld = true");
        step(self);
        self.wait("!window.isOld");
    }

    pub(crate) fn open(&mut self, url: &str) {
        self.leave(|browser| drop(browser.call("Page.navigate", json!({"url": url}))));
    }

    /// Clicks with the mouse on the first visible element that has the text, once nothing covers it.
    #[track_caller]
    pub(crate) fn click(&mut self, selector: &str, text: &str) {
        let place = self.wait(&format!(
            "(it => {{
                it?.scrollIntoView({{block: 'center'}});
                const box = it?.getClientRects()[0], x = box?.left + box?.width / 2, y = box?.top + box?.height / 2;
                return box && it.contains(document.elementFromPoint(x, y)) && [x, y];
            }})({})",
            find(selector, text)
        ));
        for kind in ["mousePressed", "mouseReleased"] {
            let event = json!({"type": kind, "x": place[0], "y": place[1], "button": "left", "clickCount": 1});
            self.call("Input.dispatchMouseEvent", event);
        }
    }

    /// Follows a link or submits a form.
    #[track_caller]
    pub(crate) fn follow(&mut self, selector: &str, text: &str) {
        self.leave(|browser| browser.click(selector, text));
    }

    /// Presses a key that has a letter, or Enter or Tab.
    pub(crate) fn press(&mut self, key: &str) {
        let (text, code) = match key {
            "Enter" => ("\r", 13),
            "Tab" => ("", 9),
            letter => (letter, 0),
        };
        for kind in ["keyDown", "keyUp"] {
            self.call(
                "Input.dispatchKeyEvent",
                json!({"type": kind, "key": key, "text": text, "windowsVirtualKeyCode": code}),
            );
        }
    }

    /// Checks that the page fits a phone. `MILENA_SCREENSHOTS` names a folder for its pictures: wide and narrow, light and dark.
    #[track_caller]
    pub(crate) fn look(&mut self, name: &str) {
        for (width, scheme) in [(1280, "light"), (1280, "dark"), (390, "dark"), (390, "light")] {
            let size = json!({"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false});
            self.call("Emulation.setDeviceMetricsOverride", size);
            self.call(
                "Emulation.setEmulatedMedia",
                json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]}),
            );
            self.wait(&format!("innerWidth == {width} && document.documentElement.scrollWidth <= innerWidth"));
            if let Some(folder) = env::var_os("MILENA_SCREENSHOTS") {
                let picture = STANDARD.decode(self.call("Page.captureScreenshot", json!({}))["data"].as_str().unwrap());
                fs::write(Path::new(&folder).join(format!("{name}-{width}-{scheme}.png")), picture.unwrap()).unwrap();
            }
        }
        self.call("Emulation.clearDeviceMetricsOverride", json!({}));
        self.wait("innerWidth > 390");
    }

    /// Replaces the value of a field.
    #[track_caller]
    pub(crate) fn fill(&mut self, selector: &str, value: &str) {
        self.wait(&format!(
            "(it => it && (it.focus(), it.value = {}, it.dispatchEvent(new Event('input', {{bubbles: true}}))))({})",
            json!(value),
            find(selector, "")
        ));
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        if thread::panicking() {
            return;
        }
        // Chromium removes its temporary files only if it exits normally.
        _ = self.input.write_all(b"{\"id\":0,\"method\":\"Browser.close\"}\0");
        _ = std::io::copy(&mut self.output, &mut std::io::sink());
        _ = self.process.try_until_ended(PATIENCE);
    }
}

/// Returns a JavaScript expression for the first visible element that has the text.
fn find(selector: &str, text: &str) -> String {
    let (selector, text) = (json!(selector), json!(text));
    format!(
        "[...document.querySelectorAll({selector})].find(it => it.checkVisibility() && it.textContent.includes({text}))"
    )
}
