//! Drives headless Chromium through its debugging protocol over two pipes.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader, Write},
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use tempfile::TempDir;

const WITHIN: Duration = Duration::from_secs(60);

/// A page in its own browser process, which is killed on drop.
pub(crate) struct Page {
    process: Child,
    commands: File,
    responses: BufReader<File>,
    session: Option<String>,
    last: u64,
    /// The temporary directory for the browser profile and the pipes.
    _dir: TempDir,
}

impl Page {
    /// Opens `url` in a window of this width.
    pub(crate) fn open(url: &str, width: u32) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let commands = dir.path().join("orders");
        let responses = dir.path().join("answers");
        for pipe in [&commands, &responses] {
            assert!(Command::new("mkfifo").arg(pipe).status().unwrap().success());
        }
        // Chromium expects the pipes on file descriptors 3 and 4.
        let script = r#"exec chromium "$@" 3< "$ORDERS" 4> "$ANSWERS""#;
        let profile = format!("--user-data-dir={}", dir.path().join("profile").display());
        let size = format!("--window-size={width},900");
        let process = Command::new("sh")
            .args(["-c", script, "sh", "--headless=new", "--no-sandbox", "--disable-gpu"])
            .args(["--disable-dev-shm-usage", "--no-first-run", "--disable-background-networking"])
            .args(["--remote-debugging-pipe", &profile, &size])
            .env("ORDERS", &commands)
            .env("ANSWERS", &responses)
            .env("HOME", dir.path())
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let commands = File::options().write(true).open(commands).unwrap();
        let responses = BufReader::new(File::open(responses).unwrap());
        let mut page = Self { process, commands, responses, session: None, last: 0, _dir: dir };
        let target = page.call("Target.createTarget", &json!({"url": "about:blank"}));
        let attach = json!({"targetId": target["targetId"], "flatten": true});
        let session = page.call("Target.attachToTarget", &attach)["sessionId"].clone();
        page.session = Some(session.as_str().unwrap().to_owned());
        page.call("Page.enable", &json!({}));
        page.resize(width, 900);
        page.call("Page.navigate", &json!({"url": url}));
        page
    }

    /// Sets the size of the viewport, in CSS pixels.
    pub(crate) fn resize(&mut self, width: u32, height: u32) {
        let metrics = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600});
        self.call("Emulation.setDeviceMetricsOverride", &metrics);
    }

    /// Sends a protocol command and waits for its result.
    fn call(&mut self, method: &str, params: &Value) -> Value {
        let answer = self.send(method, params);
        assert!(answer["error"].is_null(), "{method}: {answer}");
        answer["result"].clone()
    }

    /// Sends a protocol command, and returns its response, which may be an error.
    fn send(&mut self, method: &str, params: &Value) -> Value {
        self.last += 1;
        let mut command = json!({"id": self.last, "method": method, "params": params});
        if let Some(session) = &self.session {
            command["sessionId"] = json!(session);
        }
        self.commands.write_all(command.to_string().as_bytes()).unwrap();
        self.commands.write_all(&[0]).unwrap();
        loop {
            let mut answer = Vec::new();
            self.responses.read_until(0, &mut answer).unwrap();
            assert_eq!(answer.pop(), Some(0), "the browser has exited");
            let answer: Value = serde_json::from_slice(&answer).unwrap();
            if answer["id"] == self.last {
                return answer;
            }
        }
    }

    /// Evaluates a JavaScript expression in the page.
    pub(crate) fn value(&mut self, expression: &str) -> Value {
        self.value_unless_navigated(expression).expect("the page has navigated or closed")
    }

    /// Returns `None` if a navigation, such as a reload, has interrupted the evaluation.
    fn value_unless_navigated(&mut self, expression: &str) -> Option<Value> {
        let params = json!({"expression": expression, "returnByValue": true, "awaitPromise": true});
        let answer = self.send("Runtime.evaluate", &params);
        if answer["error"]["message"] == "Inspected target navigated or closed" {
            return None;
        }

        let result = &answer["result"];
        let has_failed = !answer["error"].is_null() || !result["exceptionDetails"].is_null();
        assert!(!has_failed, "{expression}: {answer}");
        Some(result["result"]["value"].clone())
    }

    /// Waits until an expression is true, and returns its value.
    pub(crate) fn wait(&mut self, expression: &str) -> Value {
        let since = Instant::now();
        loop {
            let value = self.value_unless_navigated(expression).unwrap_or_default();
            if !value.is_null() && value != json!(false) && value != json!("") {
                return value;
            }
            if since.elapsed() > WITHIN {
                let text = self.value("document.body.innerText");
                panic!("not within {WITHIN:?}: {expression}; the page says {text}");
            }
        }
    }

    /// Waits until the selected element is enabled, then clicks it.
    pub(crate) fn click(&mut self, selector: &str) {
        let found = format!("document.querySelector({})", json!(selector));
        self.wait(&format!("!!{found} && !{found}.disabled"));
        self.value(&format!("{found}.click()"));
    }

    /// Enters `text` into the selected input.
    pub(crate) fn fill(&mut self, selector: &str, text: &str) {
        let found = format!("document.querySelector({})", json!(selector));
        self.wait(&format!("!!{found}"));
        let text = json!(text);
        self.value(&format!(
            "(it => {{ it.value = {text}; it.dispatchEvent(new Event('input', {{bubbles: true}})); }})({found})"
        ));
    }

    /// Saves a screenshot in the directory `POGO_PICTURES`, if that variable is set.
    pub(crate) fn screenshot(&mut self, name: &str) {
        let Some(dir) = std::env::var_os("POGO_PICTURES") else { return };
        let result = self.call("Page.captureScreenshot", &json!({"format": "png"}));
        // Screenshots arrive as Base64. Decode them with the system's `base64` tool.
        let text = result["data"].as_str().unwrap();
        let file = Path::new(&dir).join(format!("{name}.png"));
        fs::write(file.with_extension("base64"), text).unwrap();
        let decoded = Command::new("base64").arg("-d").arg(file.with_extension("base64")).output();
        fs::write(&file, decoded.unwrap().stdout).unwrap();
        fs::remove_file(file.with_extension("base64")).unwrap();
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
