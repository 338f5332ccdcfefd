//! `kubectl peat deliver` and `delivery`: the commands that change a PeatDelivery.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::ResourceExt as _;
use kube::api::PostParams;
use peat_cli::output::printable;
use peat_crds::delivery::{self, PeatDelivery, PeatDeliverySpec, Wave};
use peat_delivery::Name;
use peat_files::text;
use peat_operator_core::delivery::spec::Delivery;
use serde_json::json;

use super::deliveries::{follow, get, refused};
use crate::cli::{ChangeArgs, DeliverArgs, DeliveryCommand, Format, Goal, WaitArgs};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::manifests::Manifests;
use crate::output;

/// How often a change is repeated because the operator has written the status meanwhile.
const ATTEMPTS: usize = 10;

pub(super) async fn deliver(cluster: &Cluster, format: Format, args: DeliverArgs) -> Result<(), Error> {
    let mut include: BTreeSet<_> = args.include.iter().map(|name| as_pushed(name)).collect();
    if let Some(file) = &args.images_from {
        add_images(&mut include, file)?;
    }
    let in_mesh = args.mesh.as_ref().and_then(|mesh| mesh.split_once('/')).map(|(namespace, _)| namespace.to_owned());
    let cluster = &Cluster { namespace: in_mesh.unwrap_or_else(|| cluster.namespace.clone()), ..cluster.clone() };
    let api = cluster.within::<PeatDelivery>(&cluster.namespace);
    let old = api.get_opt(&args.name).await.map_err(refused(&args.name))?;
    let before = old.iter().flat_map(|old| &old.spec.include);
    if include.is_empty() {
        note_names("it still includes", before);
    } else {
        let repositories: Vec<_> = include.iter().map(|name| repository(name)).collect();
        note_names("it no longer includes", before.filter(|name| !repositories.contains(&repository(name))));
    }
    let edit = |object: &mut PeatDelivery| {
        if !include.is_empty() {
            object.spec.include = include.iter().cloned().collect();
        }
        end_halt(object);
        declare(&mut object.spec, &args)
    };
    let written = if old.is_some() && !args.dry_run {
        change(cluster, &args.name, edit).await?
    } else {
        let mut object = match old {
            Some(old) => PeatDelivery::new(&args.name, PeatDeliverySpec { paused: false, ..old.spec }),
            None => new(cluster, &args).await?,
        };
        // They are those of the CRD.
        object.metadata.labels = None;
        edit(&mut object)?;
        if args.dry_run {
            (object.metadata.namespace, object.spec.revision) = (Some(cluster.namespace.clone()), None);
            return output::print(format, &object, || serde_saphyr::to_string(&object).unwrap_or_default());
        }
        api.create(&PostParams::default(), &object).await.map_err(refused(&args.name))?
    };
    follow(cluster, format, &written, args.wait).await
}

async fn new(cluster: &Cluster, args: &DeliverArgs) -> Result<PeatDelivery, Error> {
    if args.to.is_none() {
        return Err(Error::Usage("a new delivery needs --to, such as `--to '*'` or `--to kind=ship`".to_owned()));
    }
    let mesh = cluster.mesh(args.mesh.as_deref()).await?;
    let spec = json!({ "meshRef": { "name": mesh.name_any() }, "artifact": "", "sites": {} });
    Ok(PeatDelivery::new(&args.name, serde_json::from_value(spec).map_err(io::Error::from)?))
}

/// Flags that are not given keep their values.
fn declare(spec: &mut PeatDeliverySpec, args: &DeliverArgs) -> Result<(), Error> {
    (spec.artifact, spec.withdrawn) = (as_pushed(&args.artifact), false);
    spec.revision = Some(Timestamp::now().to_string());
    if let Some(to) = &args.to {
        let match_labels = (to != "*").then(|| labels("--to", to)).transpose()?;
        spec.sites = LabelSelector { match_labels, match_expressions: None };
    }
    if !args.waves.is_empty() {
        let soak = spec.waves.first().and_then(|wave| wave.soak.clone());
        let waves = args.waves.iter().filter(|_| args.waves != ["none"]);
        spec.waves = waves.map(|text| Ok(Wave { soak: soak.clone(), ..wave(text)? })).collect::<Result<_, Error>>()?;
    }
    if let Some(soak) = args.soak {
        if spec.waves.is_empty() {
            return Err(Error::Usage("--soak needs waves, such as `--waves 1`".to_owned()));
        }
        spec.waves.iter_mut().for_each(|wave| wave.soak = Some(format!("{}s", soak.as_secs())));
    }
    spec.max_failures = args.max_failures.map_or(spec.max_failures, i32::from);
    spec.goal = args.goal.map_or(spec.goal, |goal| match goal {
        Goal::Ready => delivery::Goal::Ready,
        Goal::Staged => delivery::Goal::Staged,
    });
    Delivery::parse(&args.name, spec, "").map(drop).map_err(Error::Usage)
}

fn wave(text: &str) -> Result<Wave, Error> {
    Ok(match (text.strip_suffix('%').unwrap_or(text).parse(), text.ends_with('%')) {
        (Ok(1..=100), true) => Wave { share: Some(text.to_owned()), ..Wave::default() },
        (Ok(count @ 1..), false) => Wave { count: Some(count), ..Wave::default() },
        _ if text.contains('=') => Wave { match_labels: Some(labels("--waves", text)?), ..Wave::default() },
        _ => return Err(Error::Usage(format!("--waves: {text:?} is no number, share such as 25%, or NAME=VALUE"))),
    })
}

fn labels(flag: &str, text: &str) -> Result<BTreeMap<String, String>, Error> {
    let is_plain = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "._-/".contains(c));
    let label = |label: &str| {
        let parts = label.split_once('=').filter(|(key, value)| !key.is_empty() && is_plain(key) && is_plain(value));
        let advice = "write NAME=VALUE, and set it with `kubectl label peatpeer`";
        let (key, value) = parts.ok_or_else(|| Error::Usage(format!("{flag}: {label:?} is no label: {advice}")))?;
        Ok((key.to_owned(), value.to_owned()))
    };
    text.split(',').map(label).collect()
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

fn add_images(include: &mut BTreeSet<String>, file: &str) -> Result<(), Error> {
    let (from, text) = match file {
        "-" => ("standard input", text::read(io::stdin())),
        path => (path, File::open(path).and_then(text::read)),
    };
    let text = text.map_err(|source| Error::Read { from: from.to_owned(), source })?;
    let images = Manifests::parse(&text).map_err(|source| Error::Manifests { from: from.to_owned(), source })?.images();
    // The command before it in a pipe may have failed.
    if images.certain.is_empty() {
        return Err(Error::Usage(format!("--images-from: {from} names no image")));
    }
    include.extend(images.certain);
    note_names(&format!("{from} has fields `image` that name none:"), images.invalid.iter());
    note_names("if the release needs these too, add them with --include:", images.possible.difference(include));
    Ok(())
}

pub(super) async fn run(cluster: &Cluster, format: Format, command: DeliveryCommand) -> Result<(), Error> {
    type Edit = fn(&mut PeatDelivery) -> Result<(), Error>;
    let (ChangeArgs { name, wait }, edit): (_, Edit) = match command {
        DeliveryCommand::Pause { name } => (ChangeArgs { name, wait: WaitArgs { wait: false, timeout: None } }, |it| {
            it.spec.paused = true;
            Ok(())
        }),
        DeliveryCommand::Resume(args) => (args, |it| {
            end_halt(it);
            (it.spec.paused, it.spec.withdrawn) = (false, false);
            Ok(())
        }),
        DeliveryCommand::Rollback(args) => (args, roll_back),
        DeliveryCommand::Withdraw(args) => (args, |it| {
            it.spec.withdrawn = true;
            Ok(())
        }),
    };
    follow(cluster, format, &change(cluster, &name, edit).await?, wait).await
}

fn end_halt(object: &mut PeatDelivery) {
    let mut conditions = object.status.iter().flat_map(|status| &status.conditions);
    if conditions.any(|condition| ["Halted", "Degraded"].contains(&condition.reason.as_str())) {
        object.spec.retry = Some(object.spec.retry.unwrap_or_default().wrapping_add(1));
    }
}

fn roll_back(object: &mut PeatDelivery) -> Result<(), Error> {
    let status = object.status.clone().unwrap_or_default();
    // If the spec cannot be resolved, the sites never left the present release.
    let is_refused = status.conditions.iter().any(|it| ["NotFound", "Invalid"].contains(&it.reason.as_str()));
    let target = if is_refused { status.history.last() } else { status.rollback_target() };
    let none = || Error::No("no earlier release has passed all waves: deliver the one that you want".to_owned());
    let (artifact, include) = target.and_then(|release| release.names.split_first()).ok_or_else(none)?;
    let spec = &mut object.spec;
    (spec.artifact, spec.include, spec.paused, spec.withdrawn) = (artifact.clone(), include.to_vec(), false, false);
    Ok(())
}

async fn change(
    cluster: &Cluster,
    name: &str,
    edit: impl Fn(&mut PeatDelivery) -> Result<(), Error>,
) -> Result<PeatDelivery, Error> {
    let (api, mut attempts) = (cluster.within::<PeatDelivery>(&cluster.namespace), 1..);
    loop {
        let mut object = get(cluster, name).await?;
        edit(&mut object)?;
        match api.replace(name, &PostParams::default(), &object).await {
            Err(kube::Error::Api(status)) if status.code == 409 && attempts.next() < Some(ATTEMPTS) => {}
            written => return written.map_err(refused(name)),
        }
    }
}
