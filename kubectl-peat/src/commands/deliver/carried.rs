//! Makes a release of charts or of a Zarf package, and puts all that it needs into the hub's registry.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use kube::ResourceExt as _;
use peat_crds::PeatMesh;
use peat_crds::delivery::PeatDelivery;
use peat_delivery::{Name, root};
use peat_images::{LinkKind, Packed};
use peat_operator_core::delivery::spec::{Labels, Selection};
use peat_operator_core::names::is_dns_label;

use super::super::preview::clusters;
use super::images::ImageFlags;
use super::{Content, note_names, read};
use crate::cli::DeliverArgs;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::hub_registry::HubRegistry;
use crate::manifests::{Images, Manifests};
use crate::release::inputs::Inputs;
use crate::release::{self, Assignment, Further, Installation, Values, inspection, samples};
use crate::{helm, output};

/// Helm refuses longer names.
const MAX_NAME: usize = 53;

/// The values of one chart are in one ConfigMap.
const MAX_VALUES_BYTES: usize = 500 << 10;

/// Whether the arguments name charts. Otherwise they name an artifact in the hub's registry.
pub(super) fn names_charts(args: &DeliverArgs) -> bool {
    let flags = [&args.charts.values, &args.charts.version, &args.charts.target_namespace, &args.charts.manifest];
    args.sources.len() > 1
        || args.sources.iter().any(|source| is_chart(source))
        || flags.iter().any(|flag| !flag.is_empty())
}

/// Whether an argument is a directory, a package, or `RELEASE=CHART`.
fn is_chart(source: &str) -> bool {
    let is_path = source.starts_with(['.', '/']) || Path::new(source).join("Chart.yaml").exists();
    is_path || source.ends_with(".tgz") || source.contains('=')
}

/// `delivery`: the PeatDelivery with the flags that say where it goes.
pub(super) async fn charts(cluster: &Cluster, delivery: &PeatDelivery, args: &DeliverArgs) -> Result<Content, Error> {
    check_name("NAME", &args.name)?;
    let mesh = cluster.mesh(Some(&delivery.spec.mesh_ref.name)).await?;
    let earlier = Vec::from_iter(delivery.spec.include.iter().filter_map(|name| root::helm_release(name)));
    let mut installations = installations(args, &earlier).await?;
    let mut manifests = Vec::new();
    for file in &args.charts.manifest {
        manifests.push(read(file)?);
    }
    if !earlier.is_empty() {
        keep_inputs(cluster, &mesh, delivery, &mut installations, &mut manifests).await?;
    }

    let variables = BTreeSet::from_iter(installations.iter().flat_map(|it| &it.values).flat_map(Values::variables));
    let sites = if variables.is_empty() { Vec::new() } else { selected_sites(cluster, &mesh, delivery).await? };
    let samples = samples(&variables, &sites).map_err(Error::No)?;
    let advice = "only some values of these labels were tried; if others need more images, add those with --include:";
    note_names(advice, samples.uncovered.iter());

    let kubernetes = cluster.client.apiserver_version().await.map_err(Error::api("read the version of Kubernetes"))?;
    let mut images = Images::default();
    for installation in &mut installations {
        for assignment in &samples.assignments {
            images.add(inspect(installation, assignment, &kubernetes.git_version).await?);
        }
    }
    if !args.dry_run && !args.push_only && !args.consent.yes {
        installations.iter().try_for_each(|installation| check_chart_name(installation, delivery))?;
    }
    let further = inspect_further(manifests, &mut images)?;
    let flags = ImageFlags::of(delivery, args)?;
    let images = flags.apply(images);

    let (artifact, packed) = release::of_charts(&args.name, &installations, &further, &samples.labels)?;
    let charts = Vec::from_iter(installations.iter().map(|it| (it.reference(), &it.chart.packed)));
    let include = images.iter().cloned().chain(charts.iter().map(|(name, _)| name.clone())).collect();
    if args.dry_run {
        // A dry run needs no access to the registry.
        let missing = missing_images(cluster, &mesh, &images).await.unwrap_or_default();
        note_names("the hub lacks these images, so it must be able to copy them:", missing.iter());
    } else {
        let registry = HubRegistry::connect(cluster, &mesh).await?;
        copy_images(&registry, &mesh, &images, args.refresh).await?;
        put_all(&registry, charts.into_iter().chain([(artifact.clone(), &packed)])).await?;
    }
    Ok(Content { artifact, include: Some(include), flags })
}

/// Flux uninstalls a Helm release whose chart gets another name. The manual does that on purpose, with the chart `empty`.
fn check_chart_name(installation: &Installation, delivery: &PeatDelivery) -> Result<(), Error> {
    let Installation { name, namespace, chart, rendered, .. } = installation;
    let mut earlier = delivery.spec.include.iter().filter_map(|name| root::chart(name));
    match earlier.find(|(release, _)| *release == format!("{namespace}/{name}")) {
        Some((_, old)) if old != chart.name && old != "empty" && rendered.has_any => Err(Error::No(format!(
            "nothing is delivered, because the chart of {name} was renamed from {old} to {}. Flux would first \
             uninstall the Helm release, with its Secrets: keep the name in Chart.yaml, or add --yes",
            chart.name
        ))),
        Some(_) | None => Ok(()),
    }
}

async fn missing_images(cluster: &Cluster, mesh: &PeatMesh, images: &BTreeSet<String>) -> Result<Vec<String>, Error> {
    let registry = HubRegistry::connect(cluster, mesh).await?;
    let mut missing = Vec::new();
    for image in images {
        if registry.digest(&name_at_hub(mesh, image)?).await?.is_none() {
            missing.push(image.clone());
        }
    }
    Ok(missing)
}

/// Where `--values` or `--manifest` is left out, takes the files of the delivery's present release.
async fn keep_inputs(
    cluster: &Cluster,
    mesh: &PeatMesh,
    delivery: &PeatDelivery,
    installations: &mut [Installation],
    manifests: &mut Vec<(String, String)>,
) -> Result<(), Error> {
    let has_all_values = installations.iter().all(|it| !it.values.is_empty());
    if has_all_values && !manifests.is_empty() {
        return Ok(());
    }
    let artifact = &delivery.spec.artifact;
    let mut inputs = match read_inputs(cluster, mesh, artifact).await {
        Ok(inputs) => inputs,
        // Manifests stay installed in any case. Values would return to the chart's defaults.
        Err(error) if has_all_values => {
            output::note(&format!("cannot read {artifact} ({error}): if it had --manifest, give that flag again"));
            return Ok(());
        }
        Err(error) => {
            let advice = "give --values for each chart, or `-f /dev/null` for its defaults";
            return Err(Error::No(format!("cannot read the values of {artifact} ({error}): {advice}")));
        }
    };
    for installation in installations.iter_mut().filter(|it| it.values.is_empty()) {
        installation.values = inputs.values.remove(&installation.name).unwrap_or_default();
        if !installation.values.is_empty() {
            output::note(&format!("{} keeps the values of its present release", installation.name));
        }
    }
    if manifests.is_empty() {
        *manifests = inputs.manifests.into_iter().map(|text| (artifact.clone(), text)).collect();
    }
    Ok(())
}

async fn read_inputs(cluster: &Cluster, mesh: &PeatMesh, artifact: &str) -> Result<Inputs, Error> {
    let registry = HubRegistry::connect(cluster, mesh).await?;
    let layer = registry.first_blob(&name_at_hub(mesh, artifact)?, LinkKind::Layer).await?;
    let inputs = helm::unpack(&layer[..]).ok().and_then(|files| Inputs::of(&files));
    inputs.ok_or_else(|| Error::Failed("it was not delivered from charts".to_owned()))
}

/// `image` has the program `zarf`.
pub(super) async fn zarf(
    cluster: &Cluster,
    delivery: &PeatDelivery,
    args: &DeliverArgs,
    image: &str,
) -> Result<Content, Error> {
    check_name("NAME", &args.name)?;
    let mesh = cluster.mesh(Some(&delivery.spec.mesh_ref.name)).await?;
    let registry = HubRegistry::connect(cluster, &mesh).await?;
    let package = name_at_hub(&mesh, &args.sources.concat())?;
    let lacks = || Error::No(format!("the hub's registry lacks {package}: run `zarf package publish` first"));
    let package = Name { digest: Some(registry.digest(&package).await?.ok_or_else(lacks)?), ..package.clone() };
    let flags = ImageFlags::of(delivery, args)?;
    let mut include = flags.apply(Images::default());
    include.insert(image.to_owned());
    let mut program = None;
    if !args.dry_run {
        copy_images(&registry, &mesh, &include, args.refresh).await?;
        program = program_of(&registry.first_blob(&name_at_hub(&mesh, image)?, LinkKind::Config).await?);
    }
    let (artifact, packed) = release::of_zarf_package(&args.name, &package, image, program.as_deref())?;
    if !args.dry_run {
        registry.put(&artifact, &packed).await?;
    }
    include.insert(package.to_string());
    Ok(Content { artifact, include: Some(include), flags })
}

/// The program that an image without an entrypoint runs, as Zarf's own does. `config`: the image's configuration.
fn program_of(config: &[u8]) -> Option<String> {
    let image: serde_json::Value = serde_json::from_slice(config).ok()?;
    if image["config"]["Entrypoint"][0].is_string() {
        return None;
    }
    image["config"]["Cmd"][0].as_str().map(str::to_owned)
}

/// `earlier`: the Helm releases of the delivery, each as `NAMESPACE/NAME`.
async fn installations(args: &DeliverArgs, earlier: &[String]) -> Result<Vec<Installation>, Error> {
    let sources = Vec::from_iter(args.sources.iter().map(|text| split(text)));
    let mut names = Vec::new();
    for (name, source) in &sources {
        let unnamed = || Error::Usage(format!("with several charts, name the Helm release of each, as in db={source}"));
        let name = name.or_else(|| (sources.len() == 1).then_some(&args.name)).ok_or_else(unnamed)?;
        check_name("the Helm release", name)?;
        if names.contains(&name) {
            return Err(Error::Usage(format!("two charts have the Helm release {name}: give each its own name")));
        }
        names.push(name);
    }
    let mut values = by_release("--values", &args.charts.values, &names, names.len() == 1)?;
    let mut versions = by_release("--version", &args.charts.version, &names, names.len() == 1)?;
    let mut namespaces = by_release("--target-namespace", &args.charts.target_namespace, &names, true)?;
    let mut installations = Vec::new();
    for (name, (_, source)) in names.into_iter().zip(sources) {
        let last = |flags: &mut BTreeMap<&str, Vec<String>>| flags.remove(name)?.pop();
        let before = earlier.iter().find_map(|old| old.split_once('/').filter(|(_, old)| *old == name));
        let namespace = last(&mut namespaces).unwrap_or_else(|| before.map_or(&*args.name, |(it, _)| it).to_owned());
        if !is_dns_label(&namespace) {
            return Err(Error::Usage(format!("--target-namespace: {namespace:?} is not a valid namespace name")));
        }
        let values = read_values(&values.remove(name).unwrap_or_default())?;
        let chart = helm::load(source, last(&mut versions).as_deref()).await?;
        let advice = "any site may be able to read a chart, so list the file in .helmignore";
        if let Some(path) = &chart.files.private_key {
            return Err(Error::Usage(format!("{path} has a private key: {advice}")));
        }
        note_names(&format!("these files may contain secrets. If one does, {advice}:"), chart.files.suspects.iter());
        let rendered = inspection::Objects::default();
        installations.push(Installation { name: name.to_owned(), namespace, chart, values, rendered });
    }
    Ok(installations)
}

/// Renders a chart for one site, and returns its images. `kubernetes`: the version to render it for.
async fn inspect(installation: &mut Installation, assignment: &Assignment, kubernetes: &str) -> Result<Images, Error> {
    let values = Vec::from_iter(installation.values.iter().map(|values| values.with(assignment)));
    let from = format!("chart {}", installation.chart.name);
    let mut flags = vec![format!("--kube-version={kubernetes}")];
    let text = helm::render(installation, &values, &flags).await?;
    let manifests = parse(&text, &from)?;
    if inspection::stops_operator(&installation.chart.name, manifests.objects()) {
        return Err(Error::Usage(format!(
            "{from}: with `replicas: 0`, the operator would stop, and the sites could not report any more"
        )));
    }
    installation.rendered.add(manifests.objects());
    let mut images = manifests.images();

    // A chart may refuse the next two without a cluster, such as for a password that it looks up.
    flags.push("--is-upgrade".to_owned());
    if let Ok(text) = helm::render(installation, &values, &flags).await {
        images.add(parse(&text, &from)?.images());
    }
    flags.pop();
    flags.extend(installation.chart.files.api_versions.iter().map(|version| format!("--api-versions={version}")));
    if flags.len() > 1
        && let Ok(text) = helm::render(installation, &values, &flags).await
    {
        // Only a site with these APIs needs them.
        let Images { certain, mentioned, .. } = parse(&text, &from)?.images();
        images.add(Images { possible: &certain | &mentioned, ..Images::default() });
    }
    Ok(images)
}

/// Checks the files of `--manifest`, each with its name and its text, and adds their images.
fn inspect_further(files: Vec<(String, String)>, images: &mut Images) -> Result<Further, Error> {
    let mut further = Further::default();
    // An empty file stands for no manifests.
    for (from, text) in files.into_iter().filter(|(_, text)| !text.is_empty()) {
        let manifests = parse(&text, &from)?;
        for object in manifests.objects() {
            let is_encrypted = inspection::is_encrypted(object);
            further.is_encrypted |=
                is_encrypted.map_err(|reason| Error::Usage(format!("--manifest: {from} {reason}")))?;
        }
        images.add(manifests.images());
        further.texts.push(text);
    }
    Ok(further)
}

/// Splits `RELEASE=TEXT`.
fn split(text: &str) -> (Option<&str>, &str) {
    let named = text.split_once('=').filter(|(name, _)| !name.is_empty() && !name.contains(['/', ':']));
    named.map_or((None, text), |(name, rest)| (Some(name), rest))
}

/// The values of a flag for each Helm release. `may_be_for_all`: whether one need not name its release.
fn by_release<'a>(
    flag: &str,
    texts: &[String],
    names: &[&'a str],
    may_be_for_all: bool,
) -> Result<BTreeMap<&'a str, Vec<String>>, Error> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for text in texts {
        let (wanted, value) = split(text);
        let matching = Vec::from_iter(names.iter().filter(|name| wanted.map_or(may_be_for_all, |it| it == **name)));
        if matching.is_empty() {
            return Err(Error::Usage(format!(
                "{flag} {text}: name the Helm release: begin the value with {}=",
                names.join("= or ")
            )));
        }
        matching.into_iter().for_each(|name| all.entry(*name).or_default().push(value.to_owned()));
    }
    Ok(all)
}

fn check_name(what: &str, name: &str) -> Result<(), Error> {
    if is_dns_label(name) && name.len() <= MAX_NAME {
        return Ok(());
    }
    Err(Error::Usage(format!("{what} {name:?} must have at most {MAX_NAME} lower-case letters, digits and `-`")))
}

fn read_values(files: &[String]) -> Result<Vec<Values>, Error> {
    let mut all = Vec::new();
    let mut bytes = 0;
    for file in files {
        let (from, text) = read(file)?;
        bytes += text.len();
        if bytes > MAX_VALUES_BYTES {
            return Err(Error::Usage(format!("{from}: the values of a chart may total at most 500 KiB")));
        }
        all.push(Values::parse(&text).map_err(|reason| Error::Usage(format!("{from}: {reason}")))?);
    }
    Ok(all)
}

fn parse<'a>(text: &'a str, from: &str) -> Result<Manifests<'a>, Error> {
    Manifests::parse(text).map_err(|source| Error::Manifests { from: from.to_owned(), source })
}

/// The clusters that the delivery selects, with their labels.
async fn selected_sites(
    cluster: &Cluster,
    mesh: &PeatMesh,
    delivery: &PeatDelivery,
) -> Result<Vec<(String, Labels)>, Error> {
    let selection = Selection::parse(&delivery.spec).map_err(Error::Usage)?;
    let sites = clusters(cluster, mesh).await?.into_iter().map(|(peer, labels)| (peer.name_any(), labels));
    Ok(sites.filter(|(_, labels)| selection.matches(labels)).collect())
}

fn name_at_hub(mesh: &PeatMesh, text: &str) -> Result<Name, Error> {
    let host = mesh.spec.registry.as_ref().and_then(|registry| registry.host.as_deref()).unwrap_or_default();
    Name::parse(text, host).map_err(|reason| Error::Usage(format!("{text}: {reason}")))
}

/// Goes on after an image that its registry does not give, so that one run names all of them.
async fn copy_images(
    registry: &HubRegistry,
    mesh: &PeatMesh,
    images: &BTreeSet<String>,
    refresh: bool,
) -> Result<(), Error> {
    let mut known = 0;
    let mut failures = Vec::new();
    for text in images {
        let name = name_at_hub(mesh, text)?;
        let is_hubs_own = Name::parse(text, "").as_ref() != Ok(&name);
        let may_have_moved = refresh && name.digest.is_none() && !is_hubs_own;
        if !may_have_moved && registry.digest(&name).await?.is_some() {
            known += usize::from(name.digest.is_none() && !is_hubs_own);
        } else if is_hubs_own {
            failures.push(format!("the hub's registry lacks {text}"));
        } else {
            match registry.copy(text, &name).await {
                Err(Error::Failed(failure) | Error::Usage(failure)) => failures.push(failure),
                other => other?,
            }
        }
    }
    if known > 0 {
        output::note(&format!(
            "the hub has {} already; if a tag has moved, add --refresh",
            output::plural(known, "image")
        ));
    }
    if failures.is_empty() {
        return Ok(());
    }
    failures.iter().for_each(|failure| output::note(failure));
    let count = output::plural(failures.len(), "image");
    Err(Error::No(format!(
        "nothing is delivered, because the hub lacks {count}: fix the errors above, or use --exclude"
    )))
}

async fn put_all(registry: &HubRegistry, all: impl Iterator<Item = (String, &Packed)>) -> Result<(), Error> {
    for (name, packed) in all {
        registry.put(&name, packed).await?;
    }
    Ok(())
}
