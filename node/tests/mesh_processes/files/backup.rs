//! Complete backups, which have the content of files and the identity of the node.

use super::{CHUNK, content, get, node, put, refusal};
use peat_test_kit::node::{KEY, Node, OTHER_KEY, peat_node};
use peat_test_kit::run;
use std::fs;
use std::io::Write as _;
use std::process::{Command, Stdio};

/// `peat-node ARGS` in the folder of `node`.
fn command(node: &Node, args: &str) -> Command {
    let mut command = peat_node(&args.split(' ').collect::<Vec<_>>());
    command.env("PEAT_NODE_API", node.api_url()).current_dir(node.dir());
    command
}

#[tokio::test]
async fn complete_backup_rebuilds_the_node_with_or_without_a_store_key() {
    for store_key in ["", " --store-key-file store.key"] {
        let mut old = Node::prepare(&["--shared-key", KEY, "--files", "all"]);
        let [store, backup, wrong] = ["store.key", "backup.key", "wrong.key"].map(|name| old.dir().join(name));
        for (file, key) in [(&store, OTHER_KEY), (&backup, KEY), (&wrong, OTHER_KEY)] {
            fs::write(file, key).unwrap();
        }
        if !store_key.is_empty() {
            old.add_flags(&["--store-key-file", store.to_str().unwrap()]);
        }
        old.start(&[]).await;
        old.put("patients", "one", r#"{"name":"Ingrid"}"#).await;
        put(&old, "scan", &content(3 * CHUNK + 1, 1), &[]);
        put(&old, "empty", b"", &[]);
        let made =
            run(&mut command(&old, &format!("backup all --complete --key-file backup.key --data-dir data{store_key}")));
        assert!(made.starts_with("documents     1\nfiles         2\n"), "{made}");
        let archive = fs::read(old.dir().join("all")).unwrap();
        assert!(!archive.windows(6).any(|bytes| bytes == b"Ingrid"));

        let mut flipped = archive.clone();
        flipped[archive.len() / 2] ^= 1;
        for (bytes, key, cause) in [
            (&archive[..archive.len() - 1], " --key-file backup.key", "cut short"),
            (&flipped, " --key-file backup.key", "damaged"),
            (&archive, " --key-file wrong.key", "key"),
            (&archive, "", "--key-file"),
        ] {
            fs::write(old.dir().join("bad"), bytes).unwrap();
            let error = refusal(command(&old, &format!("restore bad --data-dir new{key}")));
            assert!(error.contains(cause) && !old.dir().join("new").exists(), "{cause}: {error}");
        }

        let restore = command(&old, "restore all --key-file backup.key --data-dir data");
        old.kill();
        fs::remove_dir_all(old.data()).unwrap();
        run(&mut { restore });
        old.start(&[]).await;
        assert!(run(&mut command(&old, "status")).contains(&old.id), "another endpoint ID");
        assert_eq!(old.get("patients", "one").await.as_deref(), Some(r#"{"name":"Ingrid"}"#));
        assert!(get(&old, "scan").await == content(3 * CHUNK + 1, 1) && get(&old, "empty").await.is_empty());
    }
}

#[tokio::test]
async fn content_that_disappears_between_restore_and_start_is_reported() {
    for disappears in [false, true] {
        let mut old = node("all", &[], &[]).await;
        put(&old, "scan", b"x", &[]);
        run(&mut command(&old, "backup all --complete --data-dir data"));
        let mut restore = command(&old, "restore all --data-dir data");
        old.kill();
        fs::remove_dir_all(old.data()).unwrap();
        run(&mut restore);
        if disappears {
            fs::remove_dir_all(old.data().join("files")).unwrap();
        }
        old.start(&[]).await;
        assert_eq!(run(&mut command(&old, "status")).contains("some writes were lost"), disappears);
    }
}

#[tokio::test]
async fn lingering_backup_exits_only_when_its_reader_has_all_and_leaves() {
    let node = node("all", &[], &[]).await;
    let mut backup = command(&node, "backup - --complete --linger --data-dir data");
    let mut backup = backup.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    peat_archive::Reader::new(backup.stdout.take().unwrap(), &[]).unwrap().finish().unwrap();
    // More than a pipe holds, so it fails unless the process reads.
    backup.stdin.take().unwrap().write_all(&vec![0; 1 << 20]).unwrap();
    assert!(backup.wait().unwrap().success());
}

#[tokio::test]
async fn plain_backup_says_that_it_lacks_the_content_of_files() {
    let node = node("all", &[], &[]).await;
    let note = || String::from_utf8(command(&node, "backup plain").output().unwrap().stderr).unwrap();
    assert_eq!(note(), "");
    put(&node, "scan", b"x", &[]);
    assert!(note().contains("add --complete"));
    assert!(refusal(command(&node, "backup all --complete --data-dir .")).contains("is not the data directory"));
}
