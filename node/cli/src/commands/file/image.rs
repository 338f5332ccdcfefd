//! `peat-node image`.

mod put;

use crate::commands::output::{Printer, note, plural};
use crate::commands::sync_state::{note_first_sync, seconds_ago};
use crate::commands::{CommandError, connect};
use crate::{ClientArgs, Format, ImageCommand};
use peat_cli::output::{printable, size, table_with_gap};
use peat_client::Client;
use peat_client::images::{ImageInfo, Removed};
use peat_images::{Reference, Version};
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::time::{Duration, UNIX_EPOCH};

/// The digits of a digest that a table shows.
const SHORT: usize = 12;

pub(in crate::commands) async fn run(command: ImageCommand<ClientArgs>) -> Result<(), CommandError> {
    match command {
        ImageCommand::Put { archive, name, send, api } => put::archive(archive, name, &send, &api).await,
        ImageCommand::Tag { source, name, send, api } => put::tag(&source, name, &send, &api).await,
        ImageCommand::List { api } => list(&api).await,
        ImageCommand::Delete { names, api } => {
            let client = connect(&api)?;
            for name in names {
                delete(&client, &name).await?;
                Printer::new(api.output).line(&format!("deleted {name}"), || json!({ "name": name.to_string() }))?;
            }
            Ok(())
        }
        ImageCommand::Prune { dry_run, older_than, api } => prune(older_than, dry_run, &api).await,
    }
}

fn short(digest: &str) -> String {
    digest.trim_start_matches("sha256:").chars().take(SHORT).collect()
}

async fn list(api: &ClientArgs) -> Result<(), CommandError> {
    let client = connect(api)?;
    let mut images = client.list_images(None).await?;
    note_first_sync(&client).await;
    images.sort_by(|a, b| a.name.cmp(&b.name));
    if matches!(api.output, Format::Json) {
        return images.iter().try_for_each(|image| Printer::new(api.output).line("", || json!(image)));
    }
    let head = ["NAME", "DIGEST", "SIZE", "HERE", "SET BY", "SET", "STATE"];
    let rows = images.iter().map(row);
    Ok(io::stdout().write_all(table_with_gap(head, &rows.collect::<Vec<_>>(), "  ").as_bytes())?)
}

fn row(image: &ImageInfo) -> [String; 7] {
    let share = format!("{} %", image.bytes_here * 100 / image.size.max(1));
    let set_by = printable(&image.set_by);
    let set_by = if set_by.is_empty() { "-".to_owned() } else { set_by };
    let set_at = seconds_ago(UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().saturating_sub(image.set_at_unix_secs));
    [image.name.clone(), short(&image.digest), size(image.size), share, set_by, set_at, state(image)]
}

fn state(image: &ImageInfo) -> String {
    let remarks = [
        Some(if image.digest.is_empty() { "encrypted with another key".to_owned() } else { image.state.clone() }),
        image.lacks_platform.as_ref().map(|platform| format!("lacks {platform}")),
        image.unconfirmed.then(|| "unconfirmed".to_owned()),
        image.served_digest.as_ref().map(|digest| format!("serves {}", short(digest))),
        (image.pinned && image.name.contains('@')).then(|| "pinned".to_owned()),
    ];
    remarks.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// The image that the digits of `list` stand for, or else `name`. They read as the name of a repository.
async fn resolve(client: &Client, name: &Reference) -> Result<Reference, CommandError> {
    let digits = name.repository.as_str();
    if digits.len() < SHORT || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(name.clone());
    }
    let by_digest = |image: ImageInfo| {
        let hash = image.digest.strip_prefix("sha256:").filter(|hash| hash.starts_with(digits))?;
        Some(image.name.parse::<Reference>().ok()?.with_digest(hash))
    };
    let mut found: BTreeSet<_> = client.list_images(None).await?.into_iter().filter_map(by_digest).collect();
    match (found.pop_first(), found.pop_first()) {
        (_, Some(other)) => {
            Err(CommandError::Failed(format!("several images have this digest: name one, such as {other}")))
        }
        (image, None) => Ok(image.unwrap_or_else(|| name.clone())),
    }
}

async fn delete(client: &Client, name: &Reference) -> Result<(), CommandError> {
    let name = resolve(client, name).await?;
    let text = name.to_string();
    let before = client.list_images(Some(name.repository.as_str())).await?;
    let Removed { mut tags, images, .. } = match client.delete_image(&text).await {
        Err(error) if error.code == connectrpc::ErrorCode::NotFound => return Err(CommandError::Failed(error.message)),
        removed => removed?,
    };
    tags.retain(|tag| *tag != text);
    if !tags.is_empty() {
        note(&format!("the tags of the image are deleted too: {}", tags.join(", ")));
    }
    if let Some(deleted) = before.iter().find(|it| {
        it.name == text && !it.digest.is_empty() && images.is_empty() && matches!(name.version, Version::Tag(_))
    }) {
        let others = before.iter().filter(|other| other.digest == deleted.digest && other.name != text);
        note(&match others.map(|other| other.name.as_str()).collect::<Vec<_>>().join(", ") {
            others if others.is_empty() => format!("the image stays as {}@{}", name.repository, deleted.digest),
            others => format!("the image stays under other tags: {others}"),
        });
    }
    Ok(())
}

async fn prune(age: Duration, is_dry_run: bool, api: &ClientArgs) -> Result<(), CommandError> {
    let client = connect(api)?;
    if client.lacks_documents().await? {
        let reason =
            "this node has not finished its initial sync, so it may not know all tags: see `peat-node first-sync`";
        return Err(CommandError::Failed(reason.to_owned()));
    }
    let Removed { tags, images, bytes } = client.prune_images(age, is_dry_run).await?;
    let verb = if is_dry_run { "would delete" } else { "deleted" };
    for name in tags.iter().chain(&images) {
        Printer::new(api.output).line(&format!("{verb} {name}"), || json!({ "name": name, "dryRun": is_dry_run }))?;
    }
    let count = plural(images.len() as u64, "image", "images");
    note(&match images.len() {
        0 => "nothing to prune: each image has a tag or a pin, or is newer than --older-than".to_owned(),
        _ => format!(
            "{verb} {count} with {} that no other image uses. Nodes free the space after an hour, or when they need it",
            size(bytes)
        ),
    });
    Ok(())
}
