//! The name of the objects by which Flux or Argo CD applies one artifact.
//!
//! Two artifacts must never share it. The second would take over the objects of the first, and prune all that those
//! have installed.

use std::collections::BTreeMap;

use kube::ResourceExt as _;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, ListParams};
use sha2::{Digest as _, Sha256};

use crate::cli::Program;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::output::note;

/// Helm refuses longer names of releases.
const MAX_LENGTH: usize = 53;

const HASH_DIGITS: usize = 8;

/// The repository that each source of Flux, or each Application, follows, by the name of that object.
pub(super) type Followers = BTreeMap<String, String>;

pub(super) async fn followers(cluster: &Cluster, program: Program) -> Result<Followers, Error> {
    let (kind, namespace, url) = if program == Program::Argocd {
        (GroupVersionKind::gvk("argoproj.io", "v1alpha1", "Application"), "argocd", "/spec/source/repoURL")
    } else {
        (GroupVersionKind::gvk("source.toolkit.fluxcd.io", "v1", "OCIRepository"), "flux-system", "/spec/url")
    };
    let resource = ApiResource::from_gvk(&kind);
    let api = Api::<DynamicObject>::namespaced_with(cluster.client.clone(), namespace, &resource);
    let objects = match api.list(&ListParams::default()).await {
        Ok(list) => list.items,
        Err(kube::Error::Api(status)) if status.code == 404 => Vec::new(),
        Err(kube::Error::Api(status)) if status.is_forbidden() => {
            note(&format!(
                "you may not list {}: if one already exists for this artifact, reuse its name",
                resource.plural
            ));
            Vec::new()
        }
        Err(error) => return Err(Error::api(format!("list {}", resource.plural))(error)),
    };
    let repository = |object: &DynamicObject| {
        let url = object.data.pointer(url)?.as_str()?.strip_prefix("oci://peat-registry-")?;
        Some(url.split_once('/')?.1.to_owned())
    };
    Ok(objects.iter().map(|object| (object.name_any(), repository(object).unwrap_or_default())).collect())
}

/// The whole path of the repository. Objects that follow it already keep their name, or a second set would appear.
pub(super) fn choose(repository: &str, followers: &Followers) -> String {
    if let Some((name, _)) = followers.iter().find(|(_, followed)| *followed == repository) {
        return name.clone();
    }
    let mut name = repository.replace(['/', '_', '.'], "-");
    if name.len() > MAX_LENGTH || followers.contains_key(&name) {
        name.truncate(MAX_LENGTH - HASH_DIGITS - 1);
        name = format!("{name}-{}", &hex::encode(Sha256::digest(repository))[..HASH_DIGITS]);
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_repositories_share_a_name_and_an_earlier_name_stays() {
        let mut followers = Followers::from([("web".to_owned(), "apps/web".to_owned())]);
        let [longest, too_long] = [MAX_LENGTH, MAX_LENGTH + 1].map(|length| "a".repeat(length));
        for repository in ["test/web", "prod/web", "prod-web", "prod_web", "web", &longest, &too_long] {
            let name = choose(repository, &followers);
            assert!(name.len() <= MAX_LENGTH, "{name}");
            assert_eq!(followers.insert(name.clone(), repository.to_owned()), None);
            assert_eq!(choose(repository, &followers), name);
        }
        let names = ["apps/web", "test/web", &longest].map(|repository| choose(repository, &followers));
        assert_eq!(names, ["web", "test-web", &longest]);
    }
}
