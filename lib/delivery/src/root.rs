//! The root artifact of a site, which tells its Flux to apply each release that carries its own objects. See ADR 52.
//!
//! A site consents by one Kustomization that follows this artifact. Its stores make the artifact from the signed orders
//! by which they have switched.

use crate::{CURRENT, Name, Order};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The repository of the root artifact.
pub const REPOSITORY: &str = "peat.mesh/root";

/// The name of the objects by which a site consents, and the start of the names of those in the artifact.
pub const NAME: &str = "peat.mesh";

/// The start of the repositories of releases that carry their own objects.
pub const RELEASES: &str = "peat.mesh/releases/";

/// The start of the repositories of their charts. The namespace and the name of the Helm release follow.
pub const CHARTS: &str = "peat.mesh/charts";

/// On each HelmRelease of such a release: the tag of that release.
pub const RELEASE_ANNOTATION: &str = "peat.mesh/release";

/// The variable with the host and port of the site's registry. The consent sets it.
pub const REGISTRY: &str = "peat_registry";

/// The variable that says whether that registry lacks TLS. The consent sets it.
pub const INSECURE: &str = "peat_insecure";

/// The variable that the consent sets if Flux decrypts with SOPS.
pub const SOPS: &str = "peat_sops";

/// The variable with the time for which Helm waits.
pub const TIMEOUT: &str = "peat_timeout";

/// The variable with the name of the site.
pub const SITE: &str = "peat_site";

/// Seconds for which Helm waits unless the order has a deadline. A correction begins only afterwards.
const HELM_TIMEOUT: u64 = 5 * 60;

/// Seconds for which a Kustomization waits at a time. Meanwhile it takes no correction, and reports no refusal of Helm.
const HEALTH_TIMEOUT: u64 = 2 * 60;

/// The variable with the value of a site's label. Flux allows only letters, digits and `_` in its name.
pub fn label_variable(key: &str) -> String {
    format!("label_{}", String::from_iter(key.chars().map(escape)))
}

/// Writes any character but a letter or a digit as `_` and its code in hexadecimal.
fn escape(c: char) -> String {
    if c.is_ascii_alphanumeric() { c.to_string() } else { format!("_{:x}", u32::from(c)) }
}

/// The reverse of [`label_variable`], for the characters that Kubernetes allows in a label.
pub fn label_of_variable(name: &str) -> Option<String> {
    let mut parts = name.strip_prefix("label_")?.split('_');
    let mut key = parts.next()?.to_owned();
    for part in parts {
        let (code, plain) = part.split_at_checked(2)?;
        key.push(char::from(u8::from_str_radix(code, 16).ok()?));
        key.push_str(plain);
    }
    Some(key)
}

/// The name of the objects that apply a repository. None unless its releases carry their own objects.
pub fn object_name(repository: &str) -> Option<String> {
    let name = repository.strip_prefix(RELEASES).filter(|name| !name.contains(['/', '_']))?;
    Some(format!("{NAME}.{name}")).filter(|name| name.len() <= 63)
}

/// The Helm release of a chart, as `NAMESPACE/NAME`. None if `name` is that of something else in a release.
pub fn helm_release(name: &str) -> Option<String> {
    let mut parts = name.strip_prefix(CHARTS)?.strip_prefix('/')?.split('/');
    Some(format!("{}/{}", parts.next()?, parts.next()?))
}

/// The Helm release of a chart as in [`helm_release`], and the name of that chart. `name` may have a tag and a digest.
pub fn chart(name: &str) -> Option<(String, &str)> {
    let repository = name.split([':', '@']).next()?;
    Some((helm_release(repository)?, repository.rsplit('/').next()?))
}

/// The directory of an artifact that has its objects.
///
/// Flux gets a release and its variables by two objects. Each release has another directory, so Flux applies nothing
/// until both agree.
pub fn path(artifact: &Name) -> String {
    format!("./{}", artifact.tag.as_deref().unwrap_or_default())
}

/// The files of the root artifact. `switches`: the last order by which each delivery has switched to a release, the latest
/// last, and whether that release is still present.
///
/// The objects of the others are suspended. They would otherwise go on applying it, also over a later delivery.
pub fn files<'a>(switches: impl Iterator<Item = (&'a Order, bool)>) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    for (order, is_present) in switches {
        let Some(artifact) = order.live.as_ref().and_then(|live| Name::parse(&live.artifact, "").ok()) else {
            continue;
        };
        let Some(name) = object_name(artifact.repository.as_str()) else { continue };
        let [mut source, mut kustomization] = objects(&name, &artifact, order);
        if !is_present {
            source["spec"]["suspend"] = true.into();
            kustomization["spec"]["suspend"] = true.into();
        }
        files.insert(format!("{name}.yaml"), format!("{source}\n---\n{kustomization}\n").into_bytes());
    }
    // Flux refuses an archive without a file.
    files.insert("README".to_owned(), b"The releases that this site has switched to.\n".to_vec());
    files
}

fn objects(name: &str, artifact: &Name, order: &Order) -> [Value; 2] {
    let metadata = json!({ "name": name, "labels": { "zarf.dev/agent": "ignore" } });
    let source = json!({
        "apiVersion": "source.toolkit.fluxcd.io/v1", "kind": "OCIRepository", "metadata": metadata,
        "spec": {
            "url": format!("oci://${{{REGISTRY}}}/{}", artifact.repository), "ref": { "tag": CURRENT },
            "insecure": format!("${{{INSECURE}}}"), "interval": "10m",
        },
    });
    let mut variables =
        BTreeMap::from_iter(order.labels.iter().map(|(key, value)| (label_variable(key), value.clone())));
    variables.insert(SITE.to_owned(), order.site.clone());
    variables.insert(TIMEOUT.to_owned(), format!("{}s", order.deadline.unwrap_or(HELM_TIMEOUT)));
    let kustomization = json!({
        "apiVersion": "kustomize.toolkit.fluxcd.io/v1", "kind": "Kustomization", "metadata": metadata,
        "spec": {
            "sourceRef": { "kind": "OCIRepository", "name": name }, "path": path(artifact), "prune": true, "wait": true,
            "timeout": format!("{}s", order.deadline_or_default().min(HEALTH_TIMEOUT)),
            "interval": "10m", "retryInterval": "30s",
            "postBuild": { "substitute": variables, "substituteFrom": [{ "kind": "ConfigMap", "name": NAME }] },
        },
    });
    [source, kustomization]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Release;

    #[test]
    fn only_releases_with_their_own_objects_are_listed_and_no_two_labels_share_a_variable() {
        let order = |artifact: &str| Order {
            live: Some(Release { artifact: artifact.to_owned(), ..Release::default() }),
            labels: ["a.b", "a-b", "a_2eb"].map(|key| (key.to_owned(), "1".to_owned())).into(),
            ..Order::default()
        };
        let files = files(
            [order("apps/web:1"), order("peat.mesh/releases/db:2-ab"), Order::default()].iter().map(|it| (it, true)),
        );
        assert_eq!(Vec::from_iter(files.keys()), ["README", "peat.mesh.db.yaml"]);
        let text = String::from_utf8_lossy(&files["peat.mesh.db.yaml"]);
        let kustomization: Value = serde_json::from_str(text.split_once("---").unwrap().1).unwrap();
        assert_eq!(kustomization["spec"]["path"], "./2-ab");
        assert_eq!(kustomization["spec"]["postBuild"]["substitute"].as_object().unwrap().len(), 5);
    }
}
