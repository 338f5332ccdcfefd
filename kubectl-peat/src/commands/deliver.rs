//! `kubectl peat deliver`: creates a PeatDelivery, or gives it another release.

mod carried;
mod images;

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
use peat_delivery::{Name, root};
use peat_files::text;
use peat_operator_core::delivery::spec::Delivery;
use serde_json::json;

use super::deliveries::{follow, refused};
use super::preview::Sites;
use super::rollout::{end_restore, retry, update};
use super::{mandatory, selector};
use crate::cli::{DeliverArgs, Format, Goal};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::manifests::Images;
use crate::output;
use images::ImageFlags;

/// What the sites are to get.
struct Content {
    artifact: String,
    /// None: the delivery keeps those that it has.
    include: Option<BTreeSet<String>>,
    flags: ImageFlags,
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
        note_if_unknown(cluster, "--to", target).await;
    }
    for wave in args.waves.iter().filter(|wave| selector::wave(wave).is_ok_and(|it| it.match_labels.is_some())) {
        for target in peat_cli::selector::parse(wave).unwrap_or_default() {
            note_if_unknown(cluster, "--waves", &target).await;
        }
    }
    let content = match &args.zarf {
        Some(image) if args.sources.len() == 1 => carried::zarf(cluster, &object, &args, image).await?,
        Some(_) => return Err(Error::Usage("--zarf takes one package".to_owned())),
        None if carried::names_charts(&args) => carried::charts(cluster, &object, &args).await?,
        None => pushed(&object, &args)?,
    };
    let sites = Sites::read(cluster, &object).await?;
    let edit = |object: &mut PeatDelivery| {
        end_restore(object);
        retry(object, &sites);
        declare(&mut object.spec, &args)?;
        content.put_into(object);
        mandatory::declare(object, args.mandatory)?;
        Delivery::parse(&args.name, &object.spec, "").map(drop).map_err(Error::Usage)
    };
    // Git has no status to end a halt by.
    let retry_in_git = object.spec.retry;
    edit(&mut object)?;
    if object.spec.paused {
        output::note("the delivery is paused, so no site switches until you run `rollout resume`");
    }
    if args.dry_run || args.push_only {
        // A user who may deliver does not need the permission to list other deliveries.
        let others = api.list(&ListParams::default()).await.map(|list| list.items).unwrap_or_default();
        sites.print_preview(&object, &others);
        let spec = PeatDeliverySpec { paused: false, revision: None, retry: retry_in_git, ..object.spec };
        let mut object = PeatDelivery::new(&args.name, spec);
        content.flags.remember_in(&mut object);
        object.metadata.annotations.take_if(|all| all.is_empty());
        object.metadata.namespace = Some(cluster.namespace.clone());
        object.metadata.labels = None;
        return output::print(format, &object, || serde_saphyr::to_string(&object).unwrap_or_default());
    }
    let stored = if exists {
        sites.confirm(&object, args.consent)?;
        update(cluster, &args.name, edit).await?
    } else {
        api.create(&PostParams::default(), &object).await.map_err(refused(&args.name))?
    };
    if stored.spec.more_sites.len() < object.spec.more_sites.len() {
        let advice = "upgrade the operator's chart, and deliver again";
        return Err(Error::No(format!("only the first --to counts, because the CRD lacks spec.moreSites: {advice}")));
    }
    follow(cluster, format, &args.name, args.wait).await
}

/// It is no error, because a site may join later. But more often it is a typing mistake.
async fn note_if_unknown(cluster: &Cluster, flag: &str, target: &Target) {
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
        output::note(&format!("no PeatPeer matches {flag} {text} yet; `kubectl peat sites` lists the sites"));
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
        if let Some(include) = &self.include {
            object.spec.include = include.iter().map(|name| as_pushed(name)).collect();
        }
        self.flags.remember_in(object);
    }
}

/// An artifact that is in the hub's registry. `old`: the delivery with its last release.
fn pushed(old: &PeatDelivery, args: &DeliverArgs) -> Result<Content, Error> {
    let source = args.sources.concat();
    if old.spec.artifact.starts_with(root::RELEASES) && !source.contains([':', '@']) {
        return Err(Error::Usage(format!("{source} is no directory of a chart. If it is an artifact, add its tag")));
    }
    let flags = ImageFlags::of(old, args)?;
    if !flags.has_found_images() && !args.exclude.is_empty() {
        return Err(Error::Usage("--exclude needs a chart, or --images-from".to_owned()));
    }
    if args.refresh || args.push_only {
        let advice = "a chart needs a path such as ./web, or --version";
        return Err(Error::Usage(format!(
            "--refresh and --push-only are for charts, and {source} is not one: {advice}"
        )));
    }
    let artifact = as_pushed(&source);
    let before = old.spec.include.iter();
    if args.include.is_empty() && args.exclude.is_empty() && args.images_from.is_none() {
        note_names("the release still includes", before);
        return Ok(Content { artifact, include: None, flags });
    }
    let include = flags.apply(Images::default());
    let repositories: Vec<_> = include.iter().map(|name| repository(&as_pushed(name))).collect();
    note_names("the release no longer includes", before.filter(|name| !repositories.contains(&repository(name))));
    Ok(Content { artifact, include: Some(include), flags })
}

/// Flags that are not given keep their values.
fn declare(spec: &mut PeatDeliverySpec, args: &DeliverArgs) -> Result<(), Error> {
    spec.withdrawn = false;
    spec.revision = Some(Timestamp::now().to_string());
    if !args.to.is_empty() {
        (spec.sites, spec.more_sites) = selector::sites(&args.to.concat())?;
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
