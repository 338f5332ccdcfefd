//! The page as a person uses it: its order, the filter, the keyboard, the file, and the screenshot of the README.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use peat_test_kit::shell::{read, steps};
use regex::Regex;
use serde_json::json;

use super::example::Fleet;
use super::link::{Link, State};
use super::page::{Dashboard, Page, plugin};

const WORST_FIRST: [&str; 5] = ["castor", "dorado", "boreas", "electra", "aurora"];

#[tokio::test(flavor = "multi_thread")]
async fn filter_and_picture_work_by_keyboard() -> Result<()> {
    let fleet = Fleet::start(5).await?;
    let example = steps(&read("docs/kubernetes/dashboard.md"), "").remove(0);
    let args = example.command.strip_prefix("kubectl peat ").context("the guide has another command")?;
    let dashboard = Dashboard::spawn(plugin(&fleet.cluster).args(args.split(' '))).await?;
    let port_and_token = Regex::new(r":\d+/#[0-9a-f]{32}$")?;
    assert_eq!(port_and_token.replace(&dashboard.url, ""), port_and_token.replace(&example.output[0], ""));
    let Some(mut page) = Page::open(&dashboard.url).await else { return Ok(()) };
    page.sees("Live, data");
    assert_eq!(page.sites(), WORST_FIRST);

    page.press("/", 191, "/");
    for (text, found) in [
        ("ORA", &["dorado", "aurora"][..]),
        ("name:ora", &[]),
        ("region=south", &["dorado", "boreas"]),
        ("region=s", &[]),
        ("north", &["castor", "electra", "aurora"]),
        ("away", &["boreas"]),
        ("failed", &["dorado"]),
        ("attention", &["castor", "dorado"]),
        ("region=South", &[]),
        ("region!=north,web=staged", &["boreas"]),
        ("web!=ready 0.1", &["castor", "dorado", "boreas", "electra"]),
        ("1.4.1", &["dorado", "aurora"]),
        ("charts=failed", &[]),
        ("north !connected", &["castor"]),
        ("( [ \\", &[]),
        (" ", &WORST_FIRST),
    ] {
        page.run("document.activeElement.select()");
        page.send("Input.insertText", json!({"text": text}));
        assert_eq!(page.sites(), found, "{text}");
    }

    // From the filter, Tab reaches every control, and at last the box of a site.
    let mut reached = Vec::new();
    while page.run("document.activeElement.parentElement?.box?.label ?? null") != "boreas" {
        page.press("Tab", 9, "");
        reached.push(page.run("document.activeElement.ariaLabel"));
        assert!(reached.len() < 40, "{reached:?}");
    }
    assert!(
        reached.contains(&json!("Copy kubectl peat delivery describe web -n harbour --context peat")),
        "{reached:?}"
    );
    // An update must not take the focus away.
    fleet.report::<peat_crds::PeatPeer>("aurora", &json!({"connection": {"backlog": 48_000}})).await?;
    page.sees_row("aurora", "48,000 documents behind the hub");
    page.press("Enter", 13, "\r");
    assert_eq!(page.sites(), ["boreas"]);
    page.sees("1 row found");
    assert_eq!(page.run("history.state.filter"), "name:boreas", "a reload would lose the filter");
    Ok(())
}

/// `make screenshot` sets the variable, to replace the picture of the README.
#[tokio::test(flavor = "multi_thread")]
async fn page_has_its_order_on_each_screen_and_needs_no_colour() -> Result<()> {
    let fleet = Fleet::start(5).await?;
    let dashboard = Dashboard::start(&fleet.cluster, &[]).await?;
    let Some(mut page) = Page::open(&dashboard.url).await else { return Ok(()) };
    page.sees("Live, data");
    for (width, scheme) in [(360, "dark"), (360, "light"), (800, "dark"), (1280, "light")] {
        page.set_screen(width, scheme);
        let tops = "['totals', 'findings', 'pictures', 'tables'].map((id) => document.getElementById(id).offsetTop)";
        assert!(serde_json::from_value::<Vec<u32>>(page.run(tops))?.is_sorted_by(|above, below| above < below));
        assert_eq!(page.run("document.documentElement.scrollWidth <= innerWidth"), true, "{width} is too narrow");
    }
    page.wait_until("document.querySelectorAll('.picture path').length === 8");
    for (selector, look) in
        [(".badge", "getComputedStyle(it, '::before').content"), ("path", "getComputedStyle(it).strokeDasharray")]
    {
        let looks = format!(
            "new Set(['good', 'busy', 'bad', 'absent']
                .map((tone) => document.querySelector(`{selector}.${{tone}}`)).map((it) => {look})).size"
        );
        assert_eq!(page.run(&looks), 4, "each tone of {selector} has its own look");
    }
    assert_eq!(page.run("[...document.querySelectorAll('.badge')].every((it) => it.textContent !== '')"), true);
    let foreign =
        "performance.getEntriesByType('resource').filter((it) => !it.name.startsWith(location.origin)).length";
    assert_eq!(page.run(foreign), 0, "it needs no internet");

    let folder = tempfile::tempdir()?;
    let path = std::env::var_os("PEAT_SCREENSHOT").map_or_else(|| folder.path().join("dashboard.png"), PathBuf::from);
    page.save_screenshot("#tables .sites", &path)
}

#[tokio::test(flavor = "multi_thread")]
async fn file_shows_the_same_page_without_the_cluster() -> Result<()> {
    const CONTENT: &str = "document.getElementById('totals').innerText + document.querySelector('main').innerText";
    let fleet = Fleet::start(5).await?;
    let dashboard = Dashboard::start(&fleet.cluster, &[]).await?;
    let Some(mut page) = Page::open(&dashboard.url).await else { return Ok(()) };
    page.sees("Live, data");
    // Ages move on between the two.
    let without_ages = format!("({CONTENT}).replace(/\\d+ minutes? ago/g, '')");
    let live = page.run(&without_ages);
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("fleet.html").display().to_string();
    for (args, code, text) in [
        (&["--output", &file][..], 0, "wrote"),
        (&["--output", &format!("{file}/missing.html")], 2, "missing.html"),
        (&["--output", "json"], 64, "ends in .html"),
        (&["-n", "nowhere"], 2, "namespace nowhere does not exist"),
    ] {
        let output = fleet.peat(&[&["dashboard"], args].concat()).await?;
        let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
        assert!(output.status.code() == Some(code) && printed.contains(text), "{args:?}: {printed}");
    }
    let link = Link::to(&fleet.cluster).await?;
    link.state.send(State::Closed)?;
    assert_eq!(fleet.peat(&["dashboard", &link.flag]).await?.status.code(), Some(69));

    drop(dashboard);
    drop(fleet);
    page.go_to(&format!("file://{file}"));
    page.sees("Snapshot of");
    assert_eq!(page.run(&without_ages), live);
    assert!(!page.has_green(), "a file is old data");
    page.press("/", 191, "/");
    page.send("Input.insertText", json!({"text": "away"}));
    assert_eq!(page.sites(), ["boreas"]);
    assert_eq!(page.run("performance.getEntriesByType('resource').length"), 0);
    Ok(())
}
