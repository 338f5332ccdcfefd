//! `kubectl peat deliver`: creates a PeatDelivery, or gives it another release.

mod carried;

use std::collections::BTreeSet;
use std::fs::File;
use std::io;

use jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::{ListParams, PostParams};
use peat_cli::output::printable;
use peat_cli::selector::Target;
use peat_crds::PeatPeer;
use peat_crds::delivery::{self, PeatDelivery, PeatDeliverySpec, Wave};
use peat_delivery::Name;
use peat_files::text;
use peat_operator_core::delivery::spec::Delivery;
use serde_json::json;

use super::deliveries::{follow, refused};
use super::rollout::{end_halt, update};
use super::{mandatory, selector};
use crate::cli::{DeliverArgs, Format, Goal};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::manifests::{Images, Manifests};
use crate::output;

/// What the sites are to get.
struct Content {
    artifact: String,
    /// Without any, the delivery keeps those that it has.
    include: BTreeSet<String>,
}

pub(super) async fn deliver(cluster: &Cluster, format: Format, args: DeliverArgs) -> Result<(), Error> {
    let in_mesh = args.mesh.as_ref().and_then(|mesh| mesh.split_once('/')).map(|(namespace, _)| namespace.to_owned());
    let cluster = &Cluster { namespace: in_mesh.unwrap_or_else(|| cluster.namespace.clone()), ..cluster.clone() };
    let api = cluster.within::<PeatDelivery>(&cluster.namespace);
    let old = api.get_opt(&args.name).await.map_err(refused(&args.name))?;
    let exists = old.is_some();
    let mut object = match old {
        Some(old) => old,
        None => new(cluster, &args).await?,
    };
    // Wrong flags are refused before any image is copied.
    declare(&mut object.spec, &args)?;
    for target in args.to.iter().flatten() {
        note_if_unknown(cluster, target).await;
    }
    let content = match &args.zarf {
        Some(image) if args.sources.len() == 1 => carried::zarf(cluster, &object, &args, image).await?,
        Some(_) => return Err(Error::Usage("--zarf takes one package".to_owned())),
        None if carried::names_charts(&args) => carried::charts(cluster, &object, &args).await?,
        None => pushed(&object, &args)?,
    };
    let edit = |object: &mut PeatDelivery| {
        end_halt(object);
        declare(&mut object.spec, &args)?;
        content.put_into(object);
        mandatory::declare(object, args.mandatory)?;
        Delivery::parse(&args.name, &object.spec, "").map(drop).map_err(Error::Usage)
    };
    if args.dry_run || args.push_only {
        // Git has no status to end a halt by.
        let retry = object.spec.retry;
        edit(&mut object)?;
        let spec = PeatDeliverySpec { paused: false, revision: None, retry, ..object.spec };
        let mut object = PeatDelivery::new(&args.name, spec);
        (object.metadata.namespace, object.metadata.labels) = (Some(cluster.namespace.clone()), None);
        return output::print(format, &object, || serde_saphyr::to_string(&object).unwrap_or_default());
    }
    if exists {
        update(cluster, &args.name, edit).await?;
    } else {
        edit(&mut object)?;
        api.create(&PostParams::default(), &object).await.map_err(refused(&args.name))?;
    }
    follow(cluster, format, &args.name, args.wait).await
}

/// It is no error, because a site may join later. But more often it is a typing mistake.
async fn note_if_unknown(cluster: &Cluster, target: &Target) {
    let (text, params) = match target {
        Target::All => return,
        Target::Name(name) => (name.clone(), ListParams::default().fields(&format!("metadata.name={name}"))),
        Target::Labels(labels) => {
            let labels: Vec<_> = labels.iter().map(|label| format!("{}={}", label.name, label.value)).collect();
            let text = labels.join(",");
            let params = ListParams::default().labels(&text);
            (text, params)
        }
    };
    // A user who may deliver does not need the permission to list PeatPeers.
    let Ok(peers) = cluster.within::<PeatPeer>(&cluster.namespace).list_metadata(&params).await else { return };
    if peers.items.is_empty() {
        output::note(&format!("no PeatPeer matches --to {text} yet; `kubectl peat sites` lists the sites"));
    }
}

async fn new(cluster: &Cluster, args: &DeliverArgs) -> Result<PeatDelivery, Error> {
    if args.to.is_empty() {
        return Err(Error::Usage("a new delivery needs --to, such as `--to '*'` or `--to kind=ship`".to_owned()));
    }
    let mesh = cluster.mesh(args.mesh.as_deref()).await?;
    let spec = json!({ "meshRef": { "name": mesh.name_any() }, "artifact": "", "sites": {} });
    let mut object = PeatDelivery::new(&args.name, serde_json::from_value(spec).map_err(io::Error::from)?);
    // They are those of the CRD.
    object.metadata.labels = None;
    Ok(object)
}

impl Content {
    fn put_into(&self, object: &mut PeatDelivery) {
        object.spec.artifact.clone_from(&self.artifact);
        if !self.include.is_empty() {
            object.spec.include = self.include.iter().map(|name| as_pushed(name)).collect();
        }
    }
}

/// An artifact that is in the hub's registry. `old`: the delivery with its last release.
fn pushed(old: &PeatDelivery, args: &DeliverArgs) -> Result<Content, Error> {
    let source = args.sources.concat();
    if args.images_from.is_none() && !args.exclude.is_empty() {
        return Err(Error::Usage("--exclude needs a chart, or --images-from".to_owned()));
    }
    if args.refresh || args.push_only {
        let advice = "a chart needs a path such as ./web, or --version";
        return Err(Error::Usage(format!("--refresh and --push-only are for charts, and {source} is none: {advice}")));
    }
    let include = scan(Images::default(), args)?;
    let before = old.spec.include.iter();
    if include.is_empty() {
        note_names("it still includes", before);
    } else {
        let repositories: Vec<_> = include.iter().map(|name| repository(&as_pushed(name))).collect();
        note_names("it no longer includes", before.filter(|name| !repositories.contains(&repository(name))));
    }
    Ok(Content { artifact: as_pushed(&source), include })
}

/// Flags that are not given keep their values.
fn declare(spec: &mut PeatDeliverySpec, args: &DeliverArgs) -> Result<(), Error> {
    spec.withdrawn = false;
    spec.revision = Some(Timestamp::now().to_string());
    if !args.to.is_empty() {
        spec.sites = selector::sites(&args.to.concat())?;
    }
    if args.waves == ["none"] {
        spec.waves.clear();
    } else if !args.waves.is_empty() {
        let soak = spec.waves.first().and_then(|wave| wave.soak.clone());
        spec.waves.clear();
        for text in &args.waves {
            spec.waves.push(Wave { soak: soak.clone(), ..selector::wave(text)? });
        }
    }
    if let Some(soak) = args.soak {
        if spec.waves.is_empty() {
            return Err(Error::Usage("--soak needs waves, such as `--waves 1`".to_owned()));
        }
        spec.waves.iter_mut().for_each(|wave| wave.soak = Some(format!("{}s", soak.as_secs())));
    }
    if let Some(deadline) = args.progress_deadline {
        spec.progress_deadline = Some(format!("{}s", deadline.as_secs()));
    }
    spec.max_failures = args.max_failures.map_or(spec.max_failures, i32::from);
    spec.goal = args.goal.map_or(spec.goal, |goal| match goal {
        Goal::Ready => delivery::Goal::Ready,
        Goal::Staged => delivery::Goal::Staged,
    });
    Ok(())
}

/// Helm writes the `+` of a chart's version as `_`.
fn as_pushed(name: &str) -> String {
    name.replace('+', "_")
}

fn repository(name: &str) -> Option<String> {
    Name::parse(name, "").ok().map(|name| name.repository.to_string())
}

fn note_names<'a>(text: &str, names: impl Iterator<Item = &'a String>) {
    let names = Vec::from_iter(names.map(|name| printable(name)));
    if !names.is_empty() {
        output::note(&format!("{text} {}", names.join(", ")));
    }
}

/// Returns the name of a file for messages, and its text. `-` is standard input.
fn read(file: &str) -> Result<(String, String), Error> {
    let (from, text) = match file {
        "-" => ("standard input", text::read(io::stdin())),
        path => (path, File::open(path).and_then(text::read)),
    };
    Ok((from.to_owned(), text.map_err(|source| Error::Read { from: from.to_owned(), source })?))
}

/// The names to include: `images`, changed by the flags. Doubtful ones are only printed.
fn scan(mut images: Images, args: &DeliverArgs) -> Result<BTreeSet<String>, Error> {
    if let Some(file) = &args.images_from {
        let (from, text) = read(file)?;
        let found = Manifests::parse(&text).map_err(|source| Error::Manifests { from: from.clone(), source })?.images();
        // The command before it in a pipe may have failed.
        if found.certain.is_empty() && found.mentioned.is_empty() {
            return Err(Error::Usage(format!("--images-from: {from} names no image")));
        }
        images.add(found);
    }
    let unused = Vec::from_iter(args.exclude.iter().filter(|pattern| !images.exclude(pattern)));
    note_names("--exclude matches no image:", unused.into_iter());
    let include = args.include.iter().chain(&images.certain).chain(&images.mentioned).cloned().collect();
    let also = "it also includes these, which no field `image` names; --exclude leaves one out:";
    note_names(also, images.mentioned.iter());
    note_names("these fields `image` name none:", images.invalid.iter());
    note_names("if the release needs these too, add them with --include:", images.possible.difference(&include));
    Ok(include)
}
