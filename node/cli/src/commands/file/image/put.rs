//! `peat-node image put` and `peat-node image tag`.

use super::super::put::{send_file, unreadable, warn_of_targets};
use super::resolve;
use crate::commands::output::{Printer, note};
use crate::commands::{CommandError, connect, no_temporary_directory};
use crate::{ClientArgs, SendArgs};
use peat_cli::output::size;
use peat_client::Client;
use peat_client::images::{ImageInfo, ImageOptions, Manifest};
use peat_images::{Archive, FOLDER, Image, LinkKind, Reference, Repository, Version};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};

fn options(send: &SendArgs) -> ImageOptions {
    let targets = Some(send.to.clone()).filter(|to| !to.is_empty());
    let priority = send.priority.clone();
    ImageOptions { targets, priority, ttl_secs: send.ttl, pin: true, from: None }
}

/// The images refer to files of the archive, so that must be kept until they are sent.
fn read_images(path: &Path, work: &Path) -> io::Result<(Vec<Image>, Archive)> {
    let mut archive =
        if path == Path::new("-") { Archive::unpack(io::stdin(), work)? } else { Archive::open(path, work)? };
    Ok((archive.images()?, archive))
}

pub(super) async fn archive(
    path: PathBuf,
    name: Option<Reference>,
    send: &SendArgs,
    api: &ClientArgs,
) -> Result<(), CommandError> {
    let client = connect(api)?;
    // A node that does not answer, or stores no files, is found before the long part.
    client.list_images(Some("none")).await?;
    warn_of_targets(&client, &send.to, [&*format!("{FOLDER}…")].into_iter()).await;
    if io::stderr().is_terminal() {
        let _ = writeln!(io::stderr(), "reading the archive");
    }
    // A signal drops this, but does not end the thread that reads.
    let temporary = crate::commands::temporary(tempfile::tempdir_in).map_err(no_temporary_directory)?;
    let work = temporary.path().to_owned();
    let read = move || read_images(&path, &work).map_err(unreadable(&path));
    let (images, _archive) = tokio::task::spawn_blocking(read).await.map_err(io::Error::other)??;
    let images = named(images, name)?;
    for (image, name) in images.iter().flat_map(|image| image.names.iter().map(move |name| (image, name))) {
        check_digest(name, &image.manifest.sha256)?;
        // Signatures come first, so that the tag never names an image without them. They go where their subject goes.
        for attachment in &image.attachments {
            let tag = attachment.tag.clone().map(Version::Tag).filter(|tag| tag.subject().is_some());
            let version = tag.unwrap_or_else(|| Version::Digest(attachment.manifest.sha256.clone()));
            let name = Reference { repository: name.repository.clone(), version };
            let options = ImageOptions { priority: send.priority.clone(), ..ImageOptions::default() };
            client.put_manifest(&name.to_string(), upload(&client, &name, attachment).await?, &options).await?;
        }
        set(&client, name, upload(&client, name, image).await?, &options(send)).await?;
        if !image.lacks.is_empty() {
            note(&format!("the archive lacks these platforms of {name}: {}", image.lacks.join(", ")));
        }
        let bytes: u64 = image.blobs().iter().map(|blob| blob.size).sum();
        let digest = format!("sha256:{}", image.manifest.sha256);
        let json = || json!({ "name": name.to_string(), "digest": digest, "size": bytes });
        Printer::new(api.output).line(&format!("put {name}, {}, {digest}", size(bytes)), json)?;
    }
    Ok(())
}

pub(super) async fn tag(
    source: &Reference,
    name: Option<Reference>,
    send: &SendArgs,
    api: &ClientArgs,
) -> Result<(), CommandError> {
    let client = connect(api)?;
    let source = resolve(&client, source).await?;
    let manifest = client.get_manifest(&source.to_string()).await?;
    let name = name.unwrap_or_else(|| source.clone());
    let hash = hash_of(&manifest);
    check_digest(&name, &hash)?;
    warn_of_targets(&client, &send.to, [&*format!("{FOLDER}…")].into_iter()).await;
    let options = ImageOptions { from: Some(source.repository.to_string()), ..options(send) };
    copy_attachments(&client, &source.repository, &manifest, &name.repository).await?;
    set(&client, &name, manifest, &options).await?;
    if find(&client, &name).await?.is_some_and(|image| image.state != "here") {
        note("this node does not have all of the image, so the name works only as long as another node has the rest");
    }
    let json = || json!({ "name": name.to_string(), "digest": format!("sha256:{hash}") });
    Printer::new(api.output).line(&format!("tagged {name}, sha256:{hash}"), json)
}

/// Puts the signatures and other referrers of an image into a repository. In its own, that gives them the present key.
async fn copy_attachments(
    client: &Client,
    source: &Repository,
    manifest: &Manifest,
    to: &Repository,
) -> Result<(), CommandError> {
    let from = source.as_str();
    let options = ImageOptions { from: Some(from.to_owned()), ..ImageOptions::default() };
    let listed = client.list_images(Some(from)).await?;
    let tags: Vec<_> = listed.iter().filter_map(|it| it.name.parse::<Reference>().ok()).map(|it| it.version).collect();
    let named_in = |manifest: &Manifest| {
        let links = peat_images::Manifest::parse(&manifest.bytes, &manifest.media_type).map(|it| it.links);
        links.into_iter().flatten().filter(|link| link.kind == LinkKind::Manifest).map(|link| link.sha256)
    };
    let mut subjects: Vec<_> = named_in(manifest).chain([hash_of(manifest)]).collect();
    let mut seen = BTreeSet::new();
    while let Some(subject) = subjects.pop() {
        let referrers = client.get_referrers(from, &subject).await?;
        let tagged = tags.iter().filter(|tag| tag.subject().as_ref() == Some(&subject)).cloned();
        for version in named_in(&referrers).map(Version::Digest).chain(tagged).filter(|it| seen.insert(it.clone())) {
            let name = |repository: &Repository| {
                Reference { repository: repository.clone(), version: version.clone() }.to_string()
            };
            let attachment = client.get_manifest(&name(source)).await?;
            subjects.push(hash_of(&attachment));
            client.put_manifest(&name(to), attachment, &options).await?;
        }
    }
    Ok(())
}

fn hash_of(manifest: &Manifest) -> String {
    hex::encode(Sha256::digest(&manifest.bytes))
}

/// The images to put, each with a name.
fn named(mut images: Vec<Image>, name: Option<Reference>) -> Result<Vec<Image>, CommandError> {
    if let Some(name) = name {
        if images.iter().any(|image| image.manifest.sha256 != images[0].manifest.sha256) {
            let labels = |image: &Image| image.tag.clone().or_else(|| Some(image.names.first()?.to_string()));
            let labels: Vec<_> = images
                .iter()
                .map(|it| labels(it).unwrap_or_else(|| format!("sha256:{}", it.manifest.sha256)))
                .collect();
            let has_name = images.iter().any(|image| image.names.contains(&name));
            images.retain(|image| match &name.version {
                _ if has_name => image.names.contains(&name),
                Version::Tag(tag) => image.tag.as_ref() == Some(tag),
                Version::Digest(hash) => image.manifest.sha256 == *hash,
            });
            if images.is_empty() || images.iter().any(|image| image.manifest.sha256 != images[0].manifest.sha256) {
                let advice = format!("NAME must be, or end with, one of these: {}", labels.join(", "));
                return Err(CommandError::Usage(format!("the archive has several images. {advice}")));
            }
        }
        images.truncate(1);
        images.iter_mut().for_each(|image| image.names = vec![name.clone()]);
    }
    if images.is_empty() || images.iter().any(|image| image.names.is_empty()) {
        return Err(CommandError::Usage("the archive does not name its image: add a NAME, such as app:1.2".to_owned()));
    }
    Ok(images)
}

fn check_digest(name: &Reference, hash: &str) -> Result<(), CommandError> {
    let pinned = name.with_digest(hash);
    if matches!(name.version, Version::Digest(_)) && *name != pinned {
        return Err(CommandError::Usage(format!("the image is {pinned}, not {name}: give it a NAME with a tag")));
    }
    Ok(())
}

/// Puts the blobs that the node lacks, and returns the manifest.
async fn upload(client: &Client, name: &Reference, image: &Image) -> Result<Manifest, CommandError> {
    let repository = name.repository.as_str();
    for blob in image.blobs() {
        if !client.has_blob(repository, &blob.sha256).await? {
            let put = async |_, content| client.put_blob(repository, (&blob.sha256, blob.size), content).await;
            send_file(&blob.path, &format!("{name}, blob {:.12}", blob.sha256), put).await?;
        }
    }
    let bytes = std::fs::read(&image.manifest.path).map_err(unreadable(&image.manifest.path))?;
    Ok(Manifest { media_type: image.manifest.media_type.clone(), bytes: bytes.into() })
}

/// Puts a manifest, and says which image its tag named before.
async fn set(
    client: &Client,
    name: &Reference,
    manifest: Manifest,
    options: &ImageOptions,
) -> Result<(), CommandError> {
    let digest = format!("sha256:{}", hash_of(&manifest));
    let old = find(client, name).await?;
    client.put_manifest(&name.to_string(), manifest, options).await?;
    if old.as_ref().is_some_and(|old| old.ttl_secs.is_some()) && options.ttl_secs.is_none() {
        note(&format!("{name} no longer expires: repeat --ttl if it should"));
    }
    if let Some(ImageInfo { digest, set_by, .. }) = old.filter(|old| old.digest != digest && !old.digest.is_empty()) {
        let by = if set_by.is_empty() { String::new() } else { format!(", which {set_by} had set") };
        note(&format!(
            "{name} used to name another image{by}. That image stays as {}@{digest} until `image prune`",
            name.repository
        ));
    }
    Ok(())
}

async fn find(client: &Client, name: &Reference) -> Result<Option<ImageInfo>, CommandError> {
    let images = client.list_images(Some(name.repository.as_str())).await?;
    Ok(images.into_iter().find(|image| image.name == name.to_string()))
}
