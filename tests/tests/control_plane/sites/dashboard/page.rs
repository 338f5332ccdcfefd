//! A running `kubectl peat dashboard`, and its page in a browser.

use std::io::Write as _;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use peat_cluster::Cluster;
use peat_test_kit::browser::Browser;
use peat_test_kit::program;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use super::super::place::Place;

/// Whether an element or a part of it is drawn in a green colour. Grey has a slight tint in this style.
const IS_GREEN: &str = "(root) => [root, ...root.querySelectorAll('*')].some((part) => {
    const style = getComputedStyle(part);
    return part.checkVisibility() && [style.color, style.stroke].some((colour) => {
        const [red, green, blue] = colour.match(/[\\d.]+/g)?.map(Number) ?? [];
        return green > red + 25 && green > blue + 25;
    });
})";

/// The command. Dropping it ends the process.
pub(crate) struct Dashboard {
    pub(crate) url: String,
    pub(crate) process: Child,
}

pub(crate) struct Page(Browser);

/// `kubectl peat` for this cluster. It opens no browser.
pub(crate) fn plugin(cluster: &Cluster) -> Command {
    let mut command = Command::new(program("kubectl-peat"));
    command.env("KUBECONFIG", cluster.kubeconfig()).env("BROWSER", "").kill_on_drop(true);
    command
}

impl Dashboard {
    pub(in super::super) async fn of(place: &Place<'_>) -> Result<Self> {
        Self::start(place.cluster, &["-n", place.namespace.name()]).await
    }

    pub(crate) async fn start(cluster: &Cluster, flags: &[&str]) -> Result<Self> {
        Self::spawn(plugin(cluster).arg("dashboard").args(flags)).await
    }

    pub(crate) async fn spawn(command: &mut Command) -> Result<Self> {
        let mut process = command.stdout(Stdio::piped()).spawn()?;
        let mut lines = BufReader::new(process.stdout.take().context("no output")?).lines();
        Ok(Self { url: lines.next_line().await?.context("it has printed no address")?, process })
    }

    /// `HOST:PORT`.
    pub(crate) fn authority(&self) -> &str {
        self.url.split('/').nth(2).unwrap_or_default()
    }

    pub(crate) fn token(&self) -> &str {
        self.url.split('#').nth(1).unwrap_or_default()
    }

    /// Sends a GET with exactly these headers, and returns the whole response.
    pub(crate) async fn get(&self, path: &str, headers: &[&str]) -> Result<String> {
        let mut stream = TcpStream::connect(self.authority()).await?;
        stream.write_all(format!("GET {path} HTTP/1.1\r\n{}\r\n\r\n", headers.join("\r\n")).as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        Ok(response)
    }

    /// The data of the page. Fails until the cluster is read.
    pub(crate) async fn view(&self) -> Result<Value> {
        let host = format!("host: {}", self.authority());
        let response = self.get("/view", &[&host, &format!("authorization: Bearer {}", self.token())]).await?;
        let mut answer: Value = serde_json::from_str(response.split_once("\r\n\r\n").context("no body")?.1)?;
        ensure!(answer["view"].is_object(), "{answer}");
        Ok(answer["view"].take())
    }
}

impl Page {
    /// None, with a message, if Chromium cannot be installed.
    pub(crate) async fn open(url: &str) -> Option<Self> {
        let mut page = Self::blank().await?;
        page.go_to(url);
        Some(page)
    }

    pub(crate) async fn blank() -> Option<Self> {
        let mut page = Self(Browser::blank().await?);
        page.set_screen(1280, "light");
        Some(page)
    }

    pub(crate) fn set_screen(&mut self, width: u32, scheme: &str) {
        let metrics = json!({"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false});
        self.send("Emulation.setDeviceMetricsOverride", metrics);
        self.send(
            "Emulation.setEmulatedMedia",
            json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]}),
        );
    }

    /// Waits until the row of a site or pod shows `text`.
    pub(crate) fn sees_row(&mut self, name: &str, text: &str) {
        self.wait_until(&format!("{}?.innerText.includes({})", row(name), json!(text)));
    }

    /// Whether anything is green in the row of a site, or in its box of the picture.
    pub(crate) fn is_green(&mut self, name: &str) -> bool {
        let boxes =
            format!("[...document.querySelectorAll('.picture li')].filter((it) => it.box.label === {})", json!(name));
        self.run(&format!("[{}, ...{boxes}].some({IS_GREEN})", row(name))) == true
    }

    pub(crate) fn has_green(&mut self) -> bool {
        self.run(&format!("({IS_GREEN})(document.body)")) == true
    }

    /// The names in the table of sites, from the top.
    pub(crate) fn sites(&mut self) -> Vec<String> {
        let names = self.run("[...document.querySelectorAll('#tables .sites tbody tr')].map((row) => row.key)");
        serde_json::from_value(names).expect("a list of names")
    }

    /// Logs how long the page takes to show a change. A busy machine would fail any limit.
    pub(crate) fn follows(&mut self, change: &str, wait: impl FnOnce(&mut Self)) {
        let began = Instant::now();
        wait(self);
        writeln!(std::io::stderr(), "the page has followed {change} after {:.1?}", began.elapsed()).expect("a log");
    }

    /// Presses a key. `text`: what it types.
    pub(crate) fn press(&mut self, key: &str, code: u32, text: &str) {
        for kind in ["keyDown", "keyUp"] {
            let event = json!({"type": kind, "key": key, "windowsVirtualKeyCode": code, "text": text});
            self.send("Input.dispatchKeyEvent", event);
        }
    }

    /// Saves the page down to the end of the first element that `selector` matches, as PNG.
    pub(crate) fn save_screenshot(&mut self, selector: &str, path: &Path) -> Result<()> {
        let bottom = format!("document.querySelector({}).getBoundingClientRect().bottom + scrollY", json!(selector));
        let clip =
            self.run(&format!("({{x: 0, y: 0, width: innerWidth, height: Math.ceil({bottom}) + 20, scale: 1}})"));
        let image = self.send("Page.captureScreenshot", json!({"clip": clip, "captureBeyondViewport": true}));
        Ok(std::fs::write(path, STANDARD.decode(image["data"].as_str().context("no image")?)?)?)
    }
}

fn row(name: &str) -> String {
    format!("[...document.querySelectorAll('tbody tr')].find((row) => row.key.split('/').pop() === {})", json!(name))
}

impl Deref for Page {
    type Target = Browser;

    fn deref(&self) -> &Browser {
        &self.0
    }
}

impl DerefMut for Page {
    fn deref_mut(&mut self) -> &mut Browser {
        &mut self.0
    }
}
