//! Killed nodes and damaged disks.

use super::{CHUNK, content, file, get, info, node, peat_node, put, refusal, stored, wait_for_state};
use peat_test_kit::node::{Node, admin_get, wait_until};
use peat_test_kit::port::free_address;
use peat_test_kit::run;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::FileExt as _;
use std::process::Command;

async fn sent(admin: SocketAddr) -> usize {
    let text = admin_get(admin, "/metrics").await.unwrap();
    text.lines().find_map(|line| line.strip_prefix("peat_node_files_sent_bytes_total ")).unwrap().parse().unwrap()
}

/// A subcommand that calls `node`.
fn command(node: &Node, args: &[&str]) -> Command {
    peat_node(&[args, &["--api", &node.api_url()]].concat())
}

/// Damages the second chunk of the only file of `node`, while that does not run.
async fn restart_with_damage(node: &mut Node) {
    node.kill();
    File::options().write(true).open(&stored(node)[0]).unwrap().write_all_at(b"junk", CHUNK as u64).unwrap();
    node.start(&[]).await;
}

async fn wait_until_damage_blocks_a_drain(node: &Node) {
    wait_until("the report", async || run(&mut command(node, &["status"])).contains("file chart is damaged")).await;
    let is_refused = async || refusal(command(node, &["drain", "--timeout", "2"])).contains("1 of the files");
    wait_until("the refusal", is_refused).await;
}

fn bytes_here(node: &Node) -> usize {
    info(node, "large").map_or(0, |file| file["bytesHere"].as_u64().unwrap() as usize)
}

#[tokio::test]
async fn transfer_continues_after_each_node_was_killed() {
    let size = 40 * CHUNK;
    let admin = free_address();
    let mut sender = node("wanted", &[], &["--admin-listen", &admin.to_string()]).await;
    let mut between = node("wanted", &[&sender], &["--files-rate", "1MB"]).await;
    let mut receiver = node("wanted", &[&between], &["--node-id", "receiver"]).await;
    sender.add_flags(&["--peer", &between.address()]);
    between.add_flags(&["--peer", &receiver.address()]);
    put(&sender, "large", &content(size, 1), &["--to", "receiver"]);

    wait_until("a beginning", async || bytes_here(&receiver) > 4 * CHUNK).await;
    let before = sent(admin).await;
    sender.kill();
    sender.start(&[]).await;
    wait_until("more", async || bytes_here(&receiver) > 12 * CHUNK).await;
    receiver.kill();
    receiver.start(&[]).await;
    wait_until("more", async || bytes_here(&receiver) > 20 * CHUNK).await;
    between.kill();
    between.start(&[]).await;
    assert!(get(&receiver, "large").await == content(size, 1));
    let all = before + sent(admin).await;
    assert!(all < size + 3 * CHUNK, "{all} bytes for {size}");
}

#[tokio::test]
async fn damaged_chunk_is_fetched_again_while_it_is_read() {
    let admin = free_address();
    let source = node("all", &[], &["--admin-listen", &admin.to_string()]).await;
    let copy = node("all", &[&source], &[]).await;
    put(&source, "large", &content(8 * CHUNK, 1), &[]);
    wait_for_state(&copy, "large", "here").await;
    let before = sent(admin).await;
    File::options().write(true).open(&stored(&copy)[0]).unwrap().write_all_at(b"rot", 5 * CHUNK as u64).unwrap();
    assert!(get(&copy, "large").await == content(8 * CHUNK, 1));
    assert_eq!(sent(admin).await - before, CHUNK);
}

#[tokio::test]
async fn file_that_changes_while_it_is_read_is_not_stored() {
    let node = node("wanted", &[], &[]).await;
    let path = node.dir().join("growing");
    // It takes no space, and the put ends long before it has read all.
    File::create(&path).unwrap().set_len(2 << 30).unwrap();
    let put = file(&node, &["put", "growing"]).stderr(std::process::Stdio::piped()).spawn().unwrap();
    let has_read = |entry: fs::DirEntry| {
        let position = fs::read_to_string(format!("/proc/{}/fdinfo/{}", put.id(), entry.file_name().display()));
        fs::read_link(entry.path()).is_ok_and(|open| open == path) && !position.unwrap().starts_with("pos:\t0\n")
    };
    wait_until("a read", async || fs::read_dir(format!("/proc/{}/fd", put.id())).unwrap().flatten().any(has_read))
        .await;
    File::options().write(true).open(&path).unwrap().write_all_at(b"new", 0).unwrap();
    let error = String::from_utf8(put.wait_with_output().unwrap().stderr).unwrap();
    assert!(error.contains("changed while it was read"), "{error}");
    wait_until("no content", async || stored(&node).is_empty()).await;
    assert_eq!(run(&mut file(&node, &["list", "-o", "json"])), "");
}

#[tokio::test]
async fn node_that_stops_hands_its_files_over() {
    let keeper = node("all", &[], &["--files-rate", "1MB"]).await;
    let mut pod = node("wanted", &[&keeper], &[]).await;
    put(&pod, "large", &content(12 * CHUNK, 1), &[]);
    wait_until("a beginning", async || bytes_here(&keeper) > 0).await;
    pod.shut_down().await;
    assert!(get(&keeper, "large").await == content(12 * CHUNK, 1));

    let mut alone = node("wanted", &[], &[]).await;
    put(&alone, "only", b"copy", &[]);
    alone.shut_down().await;
    assert!(alone.log().contains("files that perhaps no peer keeps"), "{}", alone.log());
}

#[tokio::test]
async fn drain_fails_while_the_node_has_the_last_copy_of_a_file_that_it_fetched() {
    let mut writer = node("wanted", &[], &[]).await;
    let other = node("wanted", &[&writer], &[]).await;
    let reader = node("wanted", &[&writer, &other], &[]).await;
    put(&writer, "chart", b"depths", &[]);
    get(&reader, "chart").await;
    assert!(run(&mut command(&writer, &["status"])).contains("1 file waits"));
    run(&mut command(&reader, &["drain", "--timeout", "60"]));
    writer.shut_down().await;
    let error = refusal(command(&reader, &["drain", "--timeout", "2"]));
    assert!(error.contains("1 of the files"), "{error}");
    get(&other, "chart").await;
    run(&mut command(&reader, &["drain", "--timeout", "60"]));
}

#[tokio::test]
async fn keeper_repairs_a_damaged_copy_before_it_confirms_it_to_a_drain() {
    let keeper = node("all", &[], &[]).await;
    let mut writer = node("wanted", &[&keeper], &[]).await;
    let drain = || run(&mut peat_node(&["drain", "--timeout", "60", "--api", &writer.api_url()]));
    put(&writer, "chart", &content(2 * CHUNK, 1), &[]);
    drain();
    File::options().write(true).open(&stored(&keeper)[0]).unwrap().write_all_at(b"junk", CHUNK as u64).unwrap();
    drain();
    writer.kill();
    assert!(get(&keeper, "chart").await == content(2 * CHUNK, 1));
}

#[tokio::test]
async fn drain_fails_for_a_damaged_file_that_no_peer_has_until_it_is_deleted() {
    let mut writer = node("wanted", &[], &[]).await;
    put(&writer, "chart", &content(3 * CHUNK, 1), &[]);
    restart_with_damage(&mut writer).await;
    let _keeper = node("all", &[&writer], &[]).await;
    wait_until_damage_blocks_a_drain(&writer).await;
    assert!(run(&mut command(&writer, &["status"])).contains("1 file waits"));
    run(&mut file(&writer, &["delete", "chart"]));
    run(&mut command(&writer, &["drain", "--timeout", "60"]));
}

#[tokio::test]
async fn drain_fails_for_a_file_that_the_node_cannot_open_until_a_peer_has_it() {
    for mode in ["wanted", "all"] {
        let mut writer = node(mode, &[], &[]).await;
        put(&writer, "chart", b"depths", &[]);
        writer.kill();
        // Root may open any file, so a header that cannot be read stands for one of another user.
        fs::write(&stored(&writer)[0], [0; 100]).unwrap();
        writer.start(&[]).await;
        let keeper = node("all", &[&writer], &[]).await;
        wait_until_damage_blocks_a_drain(&writer).await;
        put(&keeper, "chart", b"depths", &[]);
        run(&mut command(&writer, &["drain", "--timeout", "60"]));
    }
}

#[tokio::test]
async fn node_acknowledges_no_write_after_an_older_database_is_copied_over_its_own() {
    let mut writer = node("wanted", &[], &[]).await;
    let store = writer.data().join("store");
    let copy = writer.dir().join("copy");
    writer.put("logs", "one", "{}").await;
    writer.signal("STOP");
    run(Command::new("cp").arg("-a").args([&store, &copy]));
    writer.signal("CONT");
    writer.put("logs", "two", "{}").await;
    writer.signal("STOP");
    run(Command::new("cp").arg("-aT").args([&copy, &store]));
    writer.signal("CONT");

    refusal(command(&writer, &["doc", "put", "logs", "three", "{}"]));
    assert_eq!(writer.wait_for_exit().await, Some(1));
    writer.start(&[]).await;
    assert!(reports_loss(&writer));
}

#[tokio::test]
async fn drain_of_a_keeper_fails_for_its_damaged_copy_until_a_peer_has_the_file() {
    let mut keeper = node("all", &[], &[]).await;
    let mut writer = node("wanted", &[&keeper], &[]).await;
    put(&writer, "chart", &content(3 * CHUNK, 1), &[]);
    wait_for_state(&keeper, "chart", "here").await;
    writer.kill();
    restart_with_damage(&mut keeper).await;
    let other = node("all", &[&keeper], &[]).await;
    wait_until_damage_blocks_a_drain(&keeper).await;
    writer.start(&[]).await;
    run(&mut command(&keeper, &["drain", "--timeout", "60"]));
    assert!(get(&other, "chart").await == content(3 * CHUNK, 1));
}

#[tokio::test]
async fn drain_fails_for_content_whose_database_has_disappeared_until_the_loss_is_accepted() {
    for leaves_folder in [false, true] {
        let mut writer = node("wanted", &[], &[]).await;
        put(&writer, "chart", b"depths", &[]);
        writer.shut_down().await;
        fs::remove_dir_all(writer.data().join("store")).unwrap();
        if leaves_folder {
            fs::create_dir(writer.data().join("store")).unwrap();
        }
        // The report outlasts the process that has noticed the loss.
        writer.start(&[]).await;
        writer.kill();
        writer.start(&[]).await;
        assert!(reports_loss(&writer), "{leaves_folder}");
        let error = refusal(command(&writer, &["drain", "--timeout", "1"]));
        assert!(error.contains("the names of 1 files"), "{error}");
        accept_loss(&writer);
        run(&mut command(&writer, &["drain", "--timeout", "60"]));
    }
}

#[tokio::test]
async fn folder_of_files_that_has_disappeared_is_reported_until_the_loss_is_accepted() {
    let mut writer = node("wanted", &[], &[]).await;
    put(&writer, "chart", b"depths", &[]);
    let mut restart = async |removes_folder| {
        writer.kill();
        if removes_folder {
            fs::remove_dir_all(writer.data().join("files")).unwrap();
        }
        writer.start(&[]).await;
        reports_loss(&writer)
    };
    assert_eq!([restart(false).await, restart(true).await, restart(false).await], [false, true, true]);
    accept_loss(&writer);
    writer.kill();
    writer.start(&[]).await;
    assert!(!reports_loss(&writer));
}

#[tokio::test]
async fn emptied_folder_of_files_is_reported() {
    for mode in ["wanted", "all"] {
        let mut writer = node(mode, &[], &[]).await;
        put(&writer, "chart", b"depths", &[]);
        writer.kill();
        fs::remove_dir_all(writer.data().join("files")).unwrap();
        // As on a new file system.
        fs::create_dir_all(writer.data().join("files/lost+found")).unwrap();
        writer.start(&[]).await;
        assert!(reports_loss(&writer), "{mode}");
    }
}

#[tokio::test]
async fn reset_works_after_the_database_has_disappeared() {
    let mut writer = node("wanted", &[], &[]).await;
    writer.shut_down().await;
    fs::remove_dir_all(writer.data().join("store")).unwrap();
    run(peat_node(&["reset", "clock", "--data-dir"]).arg(writer.data()));
    writer.start(&[]).await;
    assert!(reports_loss(&writer));
}

#[tokio::test]
async fn reset_spares_a_running_node_whose_database_has_disappeared() {
    let writer = node("wanted", &[], &[]).await;
    // It would exit at its next write.
    writer.signal("STOP");
    fs::remove_dir_all(writer.data().join("store")).unwrap();
    let mut reset = peat_node(&["reset", "identity", "--data-dir"]);
    reset.arg(writer.data());
    assert!(refusal(reset).contains("stop it first"));
    assert!(writer.data().join("endpoint.key").exists());
}

#[tokio::test]
async fn node_acknowledges_no_write_after_its_database_is_removed_or_replaced() {
    for is_replaced in [false, true] {
        let mut writer = node("wanted", &[], &[]).await;
        let store = writer.data().join("store");
        let copy = writer.dir().join("copy");
        writer.put("logs", "one", "{}").await;
        writer.kill();
        run(Command::new("cp").arg("-a").args([&store, &copy]));
        writer.start(&[]).await;
        writer.put("logs", "two", "{}").await;
        fs::rename(&store, writer.dir().join("removed")).unwrap();
        if is_replaced {
            fs::rename(&copy, &store).unwrap();
        }

        refusal(command(&writer, &["doc", "put", "logs", "three", "{}"]));
        assert_eq!(writer.wait_for_exit().await, Some(1));
        assert!(writer.log().contains("was removed or replaced"), "{}", writer.log());
        writer.start(&[]).await;
        assert!(reports_loss(&writer), "{is_replaced}");
        assert_eq!(writer.get("logs", "one").await.is_some(), is_replaced);
    }
}

#[tokio::test]
async fn node_that_never_had_a_file_loses_nothing_with_their_folder() {
    let mut writer = node("wanted", &[], &[]).await;
    writer.put("logs", "one", "{}").await;
    writer.kill();
    fs::remove_dir_all(writer.data().join("files")).unwrap();
    writer.start(&[]).await;
    assert!(!reports_loss(&writer));
}

#[tokio::test]
async fn older_copy_of_the_database_is_reported_until_the_loss_is_accepted() {
    for is_outdated in [false, true] {
        let mut writer = node("wanted", &[], &[]).await;
        let store = writer.data().join("store");
        let copy = writer.dir().join("copy");
        writer.put("logs", "one", "{}").await;
        writer.kill();
        run(Command::new("cp").arg("-a").args([&store, &copy]));
        writer.start(&[]).await;
        if is_outdated {
            put(&writer, "chart", b"depths", &[]);
        }
        writer.kill();
        fs::remove_dir_all(&store).unwrap();
        fs::rename(&copy, &store).unwrap();

        // The report outlasts the process that has noticed the loss, and later writes.
        writer.start(&[]).await;
        writer.put("logs", "two", "{}").await;
        writer.put("logs", "three", "{}").await;
        writer.kill();
        writer.start(&[]).await;
        assert_eq!(reports_loss(&writer), is_outdated);
        if is_outdated {
            let peer = node("all", &[&writer], &[]).await;
            wait_until("the refusal", async || {
                refusal(command(&writer, &["drain", "--timeout", "1"])).contains("the names of 1 files")
            })
            .await;
            accept_loss(&writer);
            run(&mut command(&writer, &["drain", "--timeout", "60"]));
            drop(peer);
            writer.kill();
            writer.start(&[]).await;
            assert!(!reports_loss(&writer));
        }
    }
}

#[tokio::test]
async fn older_copy_of_the_files_is_reported_until_the_loss_is_accepted() {
    for is_outdated in [false, true] {
        let mut writer = node("wanted", &[], &[]).await;
        let files = writer.data().join("files");
        let copy = writer.dir().join("copy");
        put(&writer, "chart", b"depths", &[]);
        writer.kill();
        run(Command::new("cp").arg("-a").args([&files, &copy]));
        writer.start(&[]).await;
        if is_outdated {
            put(&writer, "photo", b"bow", &[]);
        }
        writer.kill();
        fs::remove_dir_all(&files).unwrap();
        fs::rename(&copy, &files).unwrap();

        // The report outlasts the process that has noticed the loss, and later puts.
        writer.start(&[]).await;
        put(&writer, "note", b"fog", &[]);
        writer.kill();
        writer.start(&[]).await;
        assert_eq!(reports_loss(&writer), is_outdated);
        assert_eq!(get(&writer, "chart").await, b"depths");
        if is_outdated {
            accept_loss(&writer);
            writer.kill();
            writer.start(&[]).await;
            assert!(!reports_loss(&writer));
        }
    }
}

fn reports_loss(node: &Node) -> bool {
    run(&mut command(node, &["status"])).contains("some writes were lost")
}

fn accept_loss(node: &Node) {
    run(peat_node(&["reset", "quarantine", "--data-dir"]).arg(node.data()));
}
