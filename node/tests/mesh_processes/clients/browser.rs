//! The page of the API in headless Chromium.

use peat_test_kit::browser::Browser;
use peat_test_kit::fleet::signed_heartbeat;
use peat_test_kit::node::{KEY, Node, wait_until};
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn page_shows_documents_and_peers_live_and_recovers() {
    const SCRIPT: &str = "<img src=x onerror=document.title='changed'>";
    let mut node = Node::started(&["--listen", "tcp://127.0.0.1:0", "--node-id", "aurora", "--shared-key", KEY]).await;
    let authority = node.api_address().to_string();
    let Some(mut page) = Browser::open(&authority).await else { return };
    page.sees("No peer yet");
    page.sees("No document yet");
    node.put("ferries", SCRIPT, &json!({"note": SCRIPT}).to_string()).await;
    page.sees(&format!("ferries / {SCRIPT}"));
    page.run("document.querySelector('#changes a').click()");
    page.sees(&format!(r#""note": "{SCRIPT}""#));
    assert_eq!(page.run("[document.title, document.images.length]"), json!(["aurora · Peat", 1]), "text became markup");
    node.put("ferries", SCRIPT, r#"{"position":9007199254740993}"#).await;
    page.sees(r#""position": 9007199254740993"#);

    page.run("location.hash = '#/'");
    let mut peer = Node::prepare(&["--shared-key", KEY]);
    peer.start(&["--peer", &node.address(), "--node-id", "<b>tender"]).await;
    ["connected to 1 peer", "<b>tender", "up to date"].into_iter().for_each(|text| page.sees(text));
    peer.shut_down().await;
    page.sees("last seen");
    node.put("log", "alone", "{}").await;
    ["not confirmed by any peer yet", "(offline)"].into_iter().for_each(|text| page.sees(text));
    page.run("history.back()");
    page.sees(r#""position": 9007199254740993"#);
    node.kill();
    page.sees("The node does not answer");
    node.start(&["--listen", &format!("tcp://{authority}")]).await;
    page.sees("Running");
    node.put("ferries", SCRIPT, r#"{"position":"after the restart"}"#).await;
    page.sees("after the restart");
}

#[tokio::test(flavor = "multi_thread")]
async fn page_says_what_a_node_and_its_peers_hold() {
    let node = Node::started(&["--listen", "tcp://127.0.0.1:0", "--shared-key", KEY, "--hold", "charts,*:<b>"]).await;
    let Some(mut page) = Browser::open(&node.api_address().to_string()).await else { return };
    page.sees("a partial replica, and shows only: charts, *:<b>.");
    let mut peer = Node::prepare(&["--shared-key", KEY]);
    peer.start(&["--peer", &node.address(), "--hold", "charts"]).await;
    ["no connected peer holds all", "Holds charts"].into_iter().for_each(|text| page.sees(text));
}

#[tokio::test(flavor = "multi_thread")]
async fn overview_shows_the_machines_of_workload_agents_live() {
    let node = Node::started(&["--listen", "tcp://127.0.0.1:0"]).await;
    let Some(mut page) = Browser::open(&node.api_address().to_string()).await else { return };
    page.sees("No document yet");
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    for (collection, id, document) in [
        ("platforms", "aurora", json!({"platform_type": "peat-agent", "last_seen": now, "heartbeat_s": 300})),
        ("platforms", "boreas", json!({"platform_type": "peat-agent", "last_seen": now - 700, "heartbeat_s": 300})),
        ("platforms", "ferry", json!({"platform_type": "ferry"})),
        (
            "deployments",
            "aurora:web",
            json!({"package": "web", "reason": "rolled_back", "version": "r1", "message": "<b>"}),
        ),
        ("command_results", "boreas:1", json!({"state": "FAILED", "reason": "no room", "generation": 1})),
    ] {
        node.put(collection, id, &document.to_string()).await;
    }
    let texts = ["2 machines", "ready", "away", "web\trolled_back\tr1\t-\t<b>", "order_failed\t-\t-\tno room"];
    texts.into_iter().for_each(|text| page.sees(text));

    let mut report = json!({"package": "db", "version": "r1", "actual": "running", "message": "é\n", "generation": 7});
    node.put("platforms", "castor", &signed_heartbeat("castor", &[&report]).to_string()).await;
    node.put("deployments", "castor:db", &report.to_string()).await;
    node.put("desired", "castor:db", &json!({"payload_json": r#"{"revision_id":"r2"}"#}).to_string()).await;
    page.sees("db\trunning\tr1\tr2");
    report["version"] = "r2".into();
    node.put("deployments", "castor:db", &report.to_string()).await;
    page.sees("db\toutdated\t-\tr2");
    node.put("platforms", "castor", &signed_heartbeat("pollux", &[&report]).to_string()).await;
    page.sees("db\tunverified\t-\tr2");
}

#[tokio::test(flavor = "multi_thread")]
async fn table_shows_fields_live_and_finds_texts_and_conditions() {
    let node = Node::started(&["--listen", "tcp://127.0.0.1:0"]).await;
    for n in 0..250 {
        node.put(
            "stock",
            &format!("{n:03}"),
            &json!({"at": {"deck": n % 100}, "name": format!("item {n}")}).to_string(),
        )
        .await;
    }
    let Some(mut page) = Browser::open(&node.api_address().to_string()).await else { return };
    page.sees("250 documents");
    page.run("location.hash = '#/stock'");
    page.sees("199\t{\"deck\":99}\titem 199");
    node.put("stock", "000", r#"{"<b>n</b>":9007199254740993,"name":"<i>Rope</i>"}"#).await;
    page.sees("000\t\t<i>Rope</i>\t9007199254740993");
    page.sees("Id\tat\tname\t<b>n</b>");
    page.run("document.getElementById('more').click()");
    page.sees("item 249");
    for (search, count, shown) in [
        ("ITEM 24", 11, "item 240"),
        ("at.deck >= 98", 4, "item 198"),
        ("name=item 7", 1, "007"),
        ("at.deck=100", 0, "No document meets the condition"),
        ("rope", 1, "<i>Rope</i>"),
        ("colour=red", 0, "No id and no value contains"),
    ] {
        let enter = "filter.dispatchEvent(new Event('input'))";
        page.run(&format!(
            "{{ const filter = document.getElementById('filter'); filter.value = {}; {enter} }}",
            json!(search)
        ));
        page.sees(&format!("stock {count} of 250 documents"));
        page.sees(shown);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn page_asks_for_the_token_of_the_api() {
    const TOKEN: &str = "a-token-of-the-page";
    let mut node = Node::prepare(&["--listen", "tcp://127.0.0.1:0", "--api-auth", "all"]);
    let tokens = node.dir().join("tokens");
    std::fs::write(&tokens, TOKEN).unwrap();
    node.spawn(&["--api-token-file", tokens.to_str().unwrap()]);
    wait_until("the API to listen", async || node.log().contains("Tcp(")).await;
    let Some(mut page) = Browser::open(&node.api_address().to_string()).await else { return };
    page.sees("This node asks for a token");
    let mut enter = |token: &str, expected: &str| {
        page.run(&format!("document.getElementById('token').value = '{token}'"));
        page.run("document.querySelector('#login button').click()");
        page.sees(expected);
    };
    enter("another-token", "The node does not accept this token");
    enter(TOKEN, "No document yet");
    assert_eq!(page.run("location.search + location.hash"), json!(""), "the token is in the address");
}

#[tokio::test(flavor = "multi_thread")]
async fn website_whose_name_leads_to_the_node_reads_no_files_unless_it_is_allowed() {
    let mut node = Node::started(&["--listen", "tcp://127.0.0.1:0", "--files", "wanted"]).await;
    let address = node.api_address();
    let website = format!("website.example:{}", address.port());
    let statuses = "Promise.all([{}, {'accept-language': '', 'user-agent': 'curl', 'sec-fetch-mode': 'cors'}]
        .map(async (headers) => (await fetch('/files/', {headers, cache: 'no-store'})).status))";
    // The node's refusal stands in for the page that the website had served before its name was changed.
    let Some(mut page) = Browser::open(&website).await else { return };
    page.wait_until("location.hostname == 'website.example'");
    assert_eq!(page.run(statuses), json!([403, 403]));

    node.kill();
    node.start(&["--listen", &format!("tcp://{address}"), "--api-cors-origin", &format!("http://{website}")]).await;
    assert_eq!(page.run(statuses), json!([200, 200]));
}

#[tokio::test(flavor = "multi_thread")]
async fn page_uploads_downloads_and_deletes_files() {
    const NAME: &str = "<b>Ærø 100%?#.txt";
    let flags = ["--listen", "tcp://127.0.0.1:0", "--shared-key", KEY, "--files", "wanted", "--files-max-bytes", "1MB"];
    let harbour = Node::started(&flags).await;
    let ship = Node::started(&[&flags[..], &["--peer", &harbour.address()]].concat()).await;
    let Some(mut sender) = Browser::open(&harbour.api_address().to_string()).await else { return };
    sender.sees("No document yet");
    let upload = |name: &str, bytes: usize| {
        let choose = format!("chosen.items.add(new File(['x'.repeat({bytes})], {}))", json!(name));
        let input = "const input = document.getElementById('chosen-files'), chosen = new DataTransfer()";
        format!("{{ {input}; {choose}; input.files = chosen.files; input.dispatchEvent(new Event('change')) }}")
    };
    sender.run(&upload(NAME, 300_000));
    [NAME, "here, unconfirmed"].into_iter().for_each(|text| sender.sees(text));
    sender.run(&upload("large", 1_000_000));
    sender.sees("--files-max-bytes");

    let mut receiver = Browser::open(&ship.api_address().to_string()).await.unwrap();
    [NAME, "elsewhere"].into_iter().for_each(|text| receiver.sees(text));
    let downloads = ship.dir().join("downloads");
    receiver.send("Browser.setDownloadBehavior", json!({"behavior": "allow", "downloadPath": downloads}));
    receiver.run("document.querySelector('#file-rows button').click()");
    let saved =
        || std::fs::read_dir(&downloads).into_iter().flatten().flatten().flat_map(|file| std::fs::read(file.path()));
    wait_until("the download", async || saved().any(|bytes| bytes == [b'x'; 300_000])).await;
    receiver.run("window.confirm = () => true; document.querySelectorAll('#file-rows button')[1].click()");
    wait_until("the delete", async || harbour.list("peat.files").await.is_empty()).await;
}
