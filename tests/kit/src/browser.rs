//! Headless Chromium, which a test drives by the DevTools protocol over a pipe.

use peat_cluster::{apt, or_skip};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use tempfile::TempDir;

use crate::node::TIMEOUT;

/// Chromium reads commands from descriptor 3 and writes answers to descriptor 4. It resolves only `website.example`,
/// to loopback, and so reaches only this machine.
const LAUNCH: &str = r#"exec "$0" --headless --no-sandbox --disable-gpu --remote-debugging-pipe --user-data-dir="$1" \
    --disable-background-networking --host-resolver-rules='MAP website.example 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1' \
    3<&0 4>&1 </dev/null >/dev/null 2>&1"#;

/// Resolves with true once a condition holds, or with everything that the page shows instead.
const WAIT: &str = "new Promise((done) => {
    const end = performance.now() + LIMIT;
    const look = () => {
        if (CONDITION) done(true);
        else if (performance.now() > end) done(document.body?.innerText ?? '');
        else setTimeout(look, 20);
    };
    look();
})";

/// A browser with one page. Dropping it ends the process.
pub struct Browser {
    process: Child,
    commands: ChildStdin,
    answers: BufReader<ChildStdout>,
    session: Option<String>,
    last_id: u64,
    _profile: TempDir,
}

impl Browser {
    /// Opens `http://AUTHORITY/`. None, with a message, if Chromium cannot be installed.
    pub async fn open(authority: &str) -> Option<Self> {
        let mut browser = Self::blank().await?;
        browser.go_to(&format!("http://{authority}/"));
        Some(browser)
    }

    /// The same with an empty page.
    pub async fn blank() -> Option<Self> {
        let chromium = or_skip(apt::tool("chromium").await)?;
        let mut browser = Self::launch(&chromium);
        let target = browser.send("Target.createTarget", json!({"url": "about:blank"}));
        let page = json!({"targetId": target["targetId"], "flatten": true});
        browser.session = browser.send("Target.attachToTarget", page)["sessionId"].as_str().map(str::to_owned);
        Some(browser)
    }

    fn launch(chromium: &Path) -> Self {
        let profile = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", LAUNCH]).args([chromium, profile.path()]).env("HOME", profile.path());
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let commands = process.stdin.take().unwrap();
        let answers = BufReader::new(process.stdout.take().unwrap());
        Self { process, commands, answers, session: None, last_id: 0, _profile: profile }
    }

    /// Sends a command and returns its result. Skips events.
    pub fn send(&mut self, method: &str, params: Value) -> Value {
        self.last_id += 1;
        let mut command = json!({"id": self.last_id, "method": method, "params": params});
        if let Some(session) = &self.session {
            command["sessionId"] = json!(session);
        }
        self.commands.write_all(format!("{command}\0").as_bytes()).unwrap();
        loop {
            let mut message = Vec::new();
            self.answers.read_until(0, &mut message).unwrap();
            assert_eq!(message.pop(), Some(0), "Chromium has ended");
            let mut message: Value = serde_json::from_slice(&message).unwrap();
            if message["id"] == self.last_id {
                assert!(message["error"].is_null(), "{method}: {message}");
                return message["result"].take();
            }
        }
    }

    /// Runs a script in the page and returns its value.
    pub fn run(&mut self, script: &str) -> Value {
        let params = json!({"expression": script, "awaitPromise": true, "returnByValue": true});
        let mut result = self.send("Runtime.evaluate", params);
        assert!(result["exceptionDetails"].is_null(), "{script}: {result}");
        result["result"]["value"].take()
    }

    pub fn go_to(&mut self, url: &str) {
        self.send("Page.navigate", json!({"url": url}));
    }

    /// Waits until the page shows `text`.
    pub fn sees(&mut self, text: &str) {
        self.wait_until(&format!("document.body?.innerText.includes({})", json!(text)));
    }

    /// Waits until an expression of JavaScript is true in the page.
    pub fn wait_until(&mut self, condition: &str) {
        let seen = self.run(&WAIT.replace("LIMIT", &TIMEOUT.as_millis().to_string()).replace("CONDITION", condition));
        assert_eq!(seen, json!(true), "the page does not meet `{condition}`");
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}
