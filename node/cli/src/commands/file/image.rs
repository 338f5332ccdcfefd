//! `peat-node image`.

use super::put::{put, unreadable, warn_of_targets};
use super::{about, held};
use crate::commands::output::{Printer, note};
use crate::commands::{CommandError, connect};
use crate::{ClientArgs, Format, ImageCommand, SendArgs};
use peat_cli::output::{size, table_with_gap};
use peat_client::Client;
use peat_client::files::{FileInfo, PutOptions};
use peat_images::{Archive, Blob, Entry, FOLDER, Reference, Version};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};

/// The digits of a digest that a table shows.
const SHORT: usize = 12;

pub(in crate::commands) async fn run(command: ImageCommand<ClientArgs>) -> Result<(), CommandError> {
    match command {
        ImageCommand::Put { archive, name, send, api } => put_archive(archive, name, &send, &api).await,
        ImageCommand::List { api } => list(&api).await,
        ImageCommand::Delete { names, api } => {
            let client = connect(&api)?;
            for name in names {
                delete(&client, &name).await?;
                Printer::new(api.output).line(&format!("deleted {name}"), || json!({ "name": name.to_string() }))?;
            }
            Ok(())
        }
    }
}

async fn put_archive(
    path: PathBuf,
    name: Option<Reference>,
    send: &SendArgs,
    api: &ClientArgs,
) -> Result<(), CommandError> {
    let client = connect(api)?;
    // A node that does not answer is found before the long part.
    client.list_files(&format!("{FOLDER}:")).await?;
    warn_of_targets(&client, &send.to, [&*format!("{FOLDER}…")].into_iter()).await;
    if io::stderr().is_terminal() {
        let _ = writeln!(io::stderr(), "reading the archive, and compressing its layers");
    }
    // A signal drops this, but does not end the thread that reads.
    let temporary = tempfile::tempdir()?;
    let work = temporary.path().to_owned();
    let read = move || {
        let archive =
            if path == Path::new("-") { Archive::unpack(io::stdin(), &work) } else { Archive::open(&path, &work) };
        archive.and_then(|mut archive| Ok((archive.images()?, archive))).map_err(unreadable(&path))
    };
    let (mut images, _archive) = tokio::task::spawn_blocking(read).await.map_err(io::Error::other)??;
    if let Some(name) = name {
        if images.iter().any(|image| image.manifest.sha256 != images[0].manifest.sha256) {
            return Err(CommandError::Usage("the archive has several images, so NAME cannot name one".to_owned()));
        }
        images.truncate(1);
        images.iter_mut().for_each(|image| image.names = vec![name.clone()]);
    }
    if images.is_empty() || images.iter().any(|image| image.names.is_empty()) {
        return Err(CommandError::Usage("the archive does not name its image: add a NAME, such as app:1.2".to_owned()));
    }
    let put_blob = async |blob: &Blob, name: String| {
        let (content_type, sha256) = (Some(blob.media_type.clone()), Some(blob.sha256.clone()));
        put(&client, &blob.path, &name, PutOptions { content_type, sha256, ..send.into() }).await
    };
    let mut done = BTreeSet::new();
    for (image, name) in images.iter().flat_map(|image| image.names.iter().map(move |name| (image, name))) {
        let pinned = name.with_digest(&image.manifest.sha256);
        if matches!(name.version, Version::Digest(_)) && *name != pinned {
            return Err(CommandError::Usage(format!("the image is {pinned}, not {name}: give it a NAME with a tag")));
        }
        // The tag comes last, so that it never names a part of an image.
        for (file, blob) in image.files(name).filter(|(file, _)| done.insert(file.clone())) {
            put_blob(blob, file).await?;
        }
        if *name != pinned {
            let old = client.list_files(&name.path()).await?.into_iter().find(|file| file.name == name.path());
            put_blob(&image.manifest, name.path()).await?;
            if let Some(old) = old.filter(|old| old.sha256 != image.manifest.sha256) {
                note(&format!("{name} named another image, which stays as {}", name.with_digest(&old.sha256)));
            }
        }
        let bytes: u64 = image.blobs.iter().map(|blob| blob.size).sum();
        let digest = format!("sha256:{}", image.manifest.sha256);
        let json = || json!({ "name": name.to_string(), "digest": digest, "size": bytes });
        Printer::new(api.output).line(&format!("put {name}, {}, {digest}", size(bytes)), json)?;
    }
    Ok(())
}

/// The files of one image.
#[derive(Default)]
struct Files {
    tags: Vec<Reference>,
    blobs: Vec<FileInfo>,
}

/// The images whose files begin with `prefix`, by their digests.
async fn images(client: &Client, prefix: &str) -> Result<BTreeMap<Reference, Files>, CommandError> {
    let mut images = BTreeMap::<_, Files>::new();
    for file in held(client, prefix).await? {
        match Entry::parse(&file.name) {
            Some(Entry { image, blob: None }) => {
                images.entry(image.with_digest(&file.sha256)).or_default().tags.push(image)
            }
            Some(Entry { image, .. }) => images.entry(image).or_default().blobs.push(file),
            None => {}
        }
    }
    Ok(images)
}

async fn list(api: &ClientArgs) -> Result<(), CommandError> {
    let mut rows = Vec::new();
    for (image, Files { tags, blobs }) in images(&connect(api)?, FOLDER).await? {
        let Version::Digest(hash) = &image.version else { continue };
        let (bytes, here) = blobs.iter().fold((0, 0), |(all, here), blob| (all + blob.size, here + blob.bytes_here));
        for name in if tags.is_empty() { vec![image.clone()] } else { tags } {
            let json = json!({ "name": name.to_string(), "digest": format!("sha256:{hash}"), "size": bytes, "bytesHere": here });
            let share = format!("{} %", here * 100 / bytes.max(1));
            rows.push(([name.to_string(), hash.chars().take(SHORT).collect(), size(bytes), share], json));
        }
    }
    rows.sort_by(|a, b| a.0.cmp(&b.0));
    if matches!(api.output, Format::Json) {
        return rows.into_iter().try_for_each(|(_, json)| Printer::new(api.output).line("", || json));
    }
    let rows: Vec<_> = rows.into_iter().map(|(row, _)| row).collect();
    Ok(io::stdout().write_all(table_with_gap(["NAME", "DIGEST", "SIZE", "HERE"], &rows, "  ").as_bytes())?)
}

/// Deletes a tag, and its image unless that has another. A digest deletes the image with all its tags.
async fn delete(client: &Client, name: &Reference) -> Result<(), CommandError> {
    // The digits that `list` shows read as the name of a repository.
    let digits = name.repository.to_string();
    let is_short = digits.len() >= SHORT && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    let images = images(client, &format!("{FOLDER}{}", if is_short { "" } else { &digits })).await?;
    let has_digits =
        |image: &Reference| is_short && matches!(&image.version, Version::Digest(all) if all.starts_with(&digits));
    let mut found =
        images.into_iter().filter(|(image, files)| image == name || has_digits(image) || files.tags.contains(name));
    let (found, other) = (found.next(), found.next());
    if let Some((other, _)) = other {
        return Err(CommandError::Failed(format!("several images have this digest: name one, such as {other}")));
    }
    let lacks = || CommandError::Failed(format!("there is no image {name}; `peat-node image list` shows them"));
    let (_, Files { tags, blobs }) = found.ok_or_else(lacks)?;
    let others: Vec<String> = tags.iter().filter(|tag| *tag != name).map(ToString::to_string).collect();
    let is_whole = !tags.contains(name) || tags.len() == 1;
    let names: Vec<String> = if is_whole {
        tags.iter().map(Reference::path).chain(blobs.into_iter().map(|blob| blob.name)).collect()
    } else {
        vec![name.path()]
    };
    for name in names {
        client.delete_file(&name).await.map_err(about(&name))?;
    }
    if !others.is_empty() {
        let effect =
            if is_whole { "the tags of the image are deleted too" } else { "the image stays under other tags" };
        note(&format!("{effect}: {}", others.join(", ")));
    }
    Ok(())
}
