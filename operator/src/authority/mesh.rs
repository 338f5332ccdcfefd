//! The certificate authorities of meshes.
//!
//! Each mesh has its certificate authority (CA) in a Secret. The Secret of a hub also lists its sites and which of them
//! are revoked. The Secret of a site records which hub it has joined.
//!
//! Nodes keep trusting the CA they know, even without the operator. Replacing it would split the mesh into two parts
//! that reject each other. So if somebody deletes the Secret, the operator recreates it from memory. After a restart,
//! the operator has no copy in memory. It then reports `AuthorityLost`, and waits until the user restores the Secret
//! from a backup or asks for a new CA.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, ListParams, Preconditions};
use peat_crds::PeatMesh;
use peat_crds::names::{annotation, label, secret};
use peat_operator_core::labels;
use peat_operator_core::mesh::ValidatedMesh;
use peat_operator_core::names::{MeshUid, NamespacedName};

use super::secret::{ATTEMPTS, AuthoritySecret, SecretError};
use super::{AuthorityError, AuthorityKind, CertificateAuthority};
use crate::error::is_not_found;

/// Value of the component label of the Secrets.
const COMPONENT: &str = "authority";

/// Label selector for the Secrets of mesh authorities.
pub(crate) fn selector() -> String {
    format!("{}={COMPONENT},{}", label::COMPONENT, label::MESH_UID)
}

/// What the PeatMesh records about an earlier certificate authority.
#[derive(Debug, Clone, Copy, Default)]
pub struct PreviousAuthority<'a> {
    /// The public key of the CA's signing certificate, according to the status of the PeatMesh.
    public_key: Option<&'a str>,
    /// The UID that this mesh has adopted from an earlier PeatMesh of the same name. A PeatMesh that is restored from a
    /// backup has no status, so only this UID shows that it had a CA.
    ///
    /// This is set only if the mesh is a hub or a site, because other clusters then trust the old CA and would reject a
    /// new one. Any other mesh gets a new CA if it has neither a Secret nor a public key in its status.
    earlier_uid: Option<&'a str>,
    /// The annotation `peat.mesh/replace-authority`, with which the user allows the operator to replace a lost CA. Its
    /// value must equal `public_key`, or `earlier_uid` if the status has no key. So the consent applies only to the CA
    /// that it names.
    replaceable_key: Option<&'a str>,
}

impl<'a> PreviousAuthority<'a> {
    /// Reads the status and the annotations of `mesh`. `uid` is the UID in the labels and names of the mesh's objects,
    /// which may differ from `metadata.uid`.
    pub fn of(mesh: &'a PeatMesh, uid: &'a MeshUid) -> Self {
        let is_federated = mesh.spec.expose.is_some() || mesh.spec.join.is_some();
        let is_continued = mesh.metadata.uid.as_ref() != Some(&uid.0);
        let authority = mesh.status.as_ref().and_then(|status| status.authority.as_ref());
        let signing = authority.and_then(|authority| authority.certificates.first());
        Self {
            public_key: signing.map(|certificate| certificate.public_key.as_str()),
            earlier_uid: (is_federated && is_continued).then_some(uid.0.as_str()),
            replaceable_key: mesh.annotations().get(annotation::REPLACE_AUTHORITY).map(String::as_str),
        }
    }

    /// Fails if the mesh had an authority that the user does not allow to replace.
    fn check_replaceable(&self, secret: &AuthoritySecret) -> Result<(), SecretError> {
        // The operator must not create a new CA unasked, because that would also block the recovery of the old one. The
        // new Secret would take the name of the lost one, and a restore from a backup skips objects that exist.
        match self.public_key.or(self.earlier_uid) {
            Some(key) if self.replaceable_key != Some(key) => {
                Err(SecretError::Lost { name: secret.name.clone(), identifier: key.to_owned() })
            }
            Some(_) | None => Ok(()),
        }
    }
}

#[derive(Clone)]
struct CachedAuthority {
    authority: Arc<CertificateAuthority>,
    stored: Arc<Secret>,
}

impl CachedAuthority {
    fn version(&self) -> Option<&str> {
        self.stored.metadata.resource_version.as_deref()
    }
}

/// The certificate authorities of all meshes, cached in memory.
pub struct MeshAuthorities {
    secrets: Api<Secret>,
    cached: Mutex<BTreeMap<MeshUid, CachedAuthority>>,
    /// Held while a Secret is read or changed. If many nodes connect at once, the first caller reads the Secret, and
    /// the others then find the CA in the cache.
    requesting: tokio::sync::Mutex<()>,
}

impl std::fmt::Debug for MeshAuthorities {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MeshAuthorities").finish_non_exhaustive()
    }
}

impl MeshAuthorities {
    /// Creates an empty cache. `secrets` must be the API for the operator's namespace, which has the CAs' Secrets.
    pub fn new(secrets: Api<Secret>) -> Self {
        Self { secrets, cached: Mutex::default(), requesting: tokio::sync::Mutex::default() }
    }

    /// Returns the CA of `mesh`. Unlike [`Self::ensure`], this never creates one.
    ///
    /// `watched_version` is the resource version of the CA's Secret according to the watch. The CA comes from memory,
    /// unless it is not cached or the watch reports another version.
    pub async fn get(
        &self,
        mesh: &ValidatedMesh,
        watched_version: Option<&str>,
    ) -> Result<Arc<CertificateAuthority>, SecretError> {
        if let Some(cached) = self.cached_if_current(mesh, watched_version) {
            return Ok(cached.authority);
        }
        let _requesting = self.requesting.lock().await;
        match self.cached_if_current(mesh, watched_version) {
            Some(cached) => Ok(cached.authority),
            None => Ok(self.read(mesh).await?.authority),
        }
    }

    /// The cached CA of `mesh`, unless the watch reports another version of its Secret. If the watch reports none,
    /// nothing shows that the cached CA is outdated.
    fn cached_if_current(&self, mesh: &ValidatedMesh, watched_version: Option<&str>) -> Option<CachedAuthority> {
        let cached = self.lock().get(&mesh.uid).cloned()?;
        let is_current = watched_version.is_none() || cached.version() == watched_version;
        is_current.then_some(cached)
    }

    async fn read(&self, mesh: &ValidatedMesh) -> Result<CachedAuthority, SecretError> {
        let secret = secret_of(mesh);
        let Some(stored) = secret.read(&self.secrets).await? else {
            return Err(SecretError::Missing { name: secret.name });
        };
        let authority = self.cache(mesh, Arc::new(secret.parse(&stored)?), &stored);
        Ok(CachedAuthority { authority, stored: Arc::new(stored) })
    }

    /// Applies `change` to the CA of `mesh`, and stores the result before it returns. If another replica of the
    /// operator has changed the Secret meanwhile, `change` runs again on the new content.
    pub async fn update<T>(
        &self,
        mesh: &ValidatedMesh,
        watched_version: Option<&str>,
        change: impl Fn(&mut CertificateAuthority) -> Result<T, AuthorityError>,
    ) -> Result<T, SecretError> {
        let _requesting = self.requesting.lock().await;
        let secret = secret_of(mesh);
        let mut cached = self.lock().get(&mesh.uid).cloned().filter(|cached| cached.version() == watched_version);
        for _ in 0..ATTEMPTS {
            let CachedAuthority { authority: before, stored } = match cached.take() {
                Some(cached) => cached,
                None => self.read(mesh).await?,
            };
            let mut authority = CertificateAuthority::clone(&before);
            let result = change(&mut authority).map_err(|source| secret.invalid(source))?;
            if authority.is_same(&before) {
                return Ok(result);
            }
            if let Some(stored) = secret.replace(&self.secrets, &authority, Secret::clone(&stored)).await? {
                self.cache(mesh, Arc::new(authority), &stored);
                return Ok(result);
            }
        }
        Err(SecretError::Contended { name: secret.name })
    }

    /// Replaces the CA of `mesh` with one that was restored from a backup, and returns whether it did. `other` is the
    /// mesh UID in the name of the restored Secret.
    ///
    /// If a restore creates the PeatMesh before its Secret, the PeatMesh has a new UID, and the operator creates a new
    /// CA for it, which the mesh's sites do not trust. This function brings the old CA back once its Secret exists too.
    /// The mesh keeps its UID, so that its running pods stay members.
    ///
    /// `CertificateAuthority::is_superseded_by` allows the replacement only if all of these hold:
    ///
    /// - The restored CA is older than the current CA.
    /// - A site or a hub knows the restored CA.
    /// - No site has joined the mesh under the current CA, and no hub has certified the current CA.
    pub async fn adopt_restored(
        &self,
        mesh: &ValidatedMesh,
        watched_version: &str,
        other: &MeshUid,
    ) -> Result<bool, SecretError> {
        let secret = AuthoritySecret { name: secret_name(other), ..secret_of(mesh) };
        let Some(stored) = secret.read(&self.secrets).await? else { return Ok(false) };
        // The operator neither adopts nor deletes a Secret that it cannot parse. This function returns no error for it,
        // because the status of a hub already reports a second Secret with a CA, in the condition `Exposed`.
        let Ok(restored) = secret.parse(&stored) else { return Ok(false) };
        let take_over = |own: &mut CertificateAuthority| Ok(take_over(own, &restored));
        if !self.update(mesh, Some(watched_version), take_over).await? {
            return Ok(false);
        }
        // The mesh's own Secret has the CA now, so the restored Secret is deleted. If it stayed, it would miss later
        // revocations, and a recreated PeatMesh could adopt that outdated copy.
        let unchanged = Preconditions { uid: stored.uid(), resource_version: stored.resource_version() };
        match self.secrets.delete(&secret.name, &DeleteParams::default().preconditions(unchanged)).await {
            Err(source) if !is_not_found(&source) => Err(secret.failed("delete", source)),
            Ok(_) | Err(_) => Ok(true),
        }
    }

    /// Reads the Secret `name`, which has the invitation with which a site joins its hub. `None` if it does not exist.
    pub async fn invitation(&self, name: &str) -> Result<Option<Secret>, SecretError> {
        let found = self.secrets.get_opt(name).await;
        found.map_err(|source| SecretError::Api { verb: "get", name: name.to_owned(), source })
    }

    /// Deletes the invitations that `kubectl peat join` has stored for a deleted mesh. A mesh that had joined its hub
    /// can be recreated without them, because the Secret of its CA records that membership.
    pub async fn delete_invitations(&self, mesh: &NamespacedName) -> Result<(), SecretError> {
        let prefix = secret::INVITATION_PREFIX;
        let mesh = mesh.to_string();
        let all = self.secrets.list_metadata(&ListParams::default()).await;
        for found in all.map_err(|source| SecretError::Api { verb: "list", name: format!("{prefix}*"), source })? {
            let name = found.name_any();
            if name.starts_with(prefix) && found.annotations().get(annotation::MESH) == Some(&mesh) {
                match self.secrets.delete(&name, &DeleteParams::default()).await {
                    Err(source) if !is_not_found(&source) => {
                        return Err(SecretError::Api { verb: "delete", name, source });
                    }
                    Ok(_) | Err(_) => {}
                }
            }
        }
        Ok(())
    }

    /// Returns the authority of `mesh`. Recreates its Secret from memory if it was deleted, and creates an authority if
    /// the mesh never had one.
    ///
    /// `watched_version`: resource version of the Secret according to the watch, `None` if it does not exist. Fails
    /// with [`SecretError::Lost`] if the previous authority is neither stored nor in memory, unless the user allows a
    /// new one.
    pub async fn ensure(
        &self,
        mesh: &ValidatedMesh,
        watched_version: Option<&str>,
        previous: PreviousAuthority<'_>,
        now: Timestamp,
    ) -> Result<Arc<CertificateAuthority>, SecretError> {
        let cached = self.lock().get(&mesh.uid).cloned();
        // Unlike `get`, this does not rely on the cache if the watch reports no Secret, because it may have to recreate
        // that Secret.
        if let Some(cached) = &cached
            && watched_version.is_some()
            && cached.version() == watched_version
        {
            return Ok(Arc::clone(&cached.authority));
        }
        let _requesting = self.requesting.lock().await;
        let secret = secret_of(mesh);
        // If another writer creates the Secret first, `create` returns `None`, and the next attempt reads that Secret.
        for _ in 0..ATTEMPTS {
            if let Some(stored) = secret.read(&self.secrets).await? {
                return Ok(self.cache(mesh, Arc::new(secret.parse(&stored)?), &stored));
            }
            let authority = match &cached {
                Some(cached) => Arc::clone(&cached.authority),
                None => {
                    previous.check_replaceable(&secret)?;
                    Arc::new(secret.new_authority(now)?)
                }
            };
            if let Some(stored) = secret.create(&self.secrets, &authority).await? {
                if cached.is_some() {
                    tracing::warn!(secret = secret.name, mesh = %mesh.key, "restored a deleted CA");
                }
                return Ok(self.cache(mesh, authority, &stored));
            }
        }
        Err(SecretError::Contended { name: secret.name })
    }

    /// Namespace and name of a deleted mesh, from its Secret. `None` if the Secret does not exist.
    pub async fn mesh_key(&self, uid: &MeshUid) -> Result<Option<NamespacedName>, SecretError> {
        let name = secret_name(uid);
        let found = self.secrets.get_metadata_opt(&name).await;
        let found = found.map_err(|source| SecretError::Api { verb: "get", name, source })?;
        Ok(found.and_then(|secret| {
            let (namespace, name) = secret.annotations().get(annotation::MESH)?.split_once('/')?;
            Some(NamespacedName::new(namespace, name))
        }))
    }

    /// Deletes the CA of a deleted mesh. Succeeds if there is none.
    ///
    /// The CA of a hub or a site stays, because other clusters trust its key and would reject a recreated mesh with a
    /// new one.
    pub async fn delete(&self, uid: &MeshUid) -> Result<(), SecretError> {
        let name = secret_name(uid);
        // The cached CA is removed first. Otherwise `ensure` could restore the deleted Secret from memory.
        self.lock().remove(uid);
        let found = self.secrets.get_metadata_opt(&name).await;
        let found = found.map_err(|source| SecretError::Api { verb: "get", name: name.clone(), source })?;
        if found.is_some_and(|secret| secret.annotations().contains_key(annotation::FEDERATED)) {
            tracing::warn!(secret = name, "keeping the CA of a deleted mesh, for its sites or its hub");
            return Ok(());
        }
        match self.secrets.delete(&name, &DeleteParams::default()).await {
            Ok(_) => Ok(()),
            Err(error) if is_not_found(&error) => Ok(()),
            Err(source) => Err(SecretError::Api { verb: "delete", name, source }),
        }
    }

    fn cache(
        &self,
        mesh: &ValidatedMesh,
        authority: Arc<CertificateAuthority>,
        stored: &Secret,
    ) -> Arc<CertificateAuthority> {
        let cached = CachedAuthority { authority: Arc::clone(&authority), stored: Arc::new(stored.clone()) };
        self.lock().insert(mesh.uid.clone(), cached);
        authority
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<MeshUid, CachedAuthority>> {
        self.cached.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Replaces `own` if the restored CA supersedes it. Returns whether it did.
fn take_over(own: &mut CertificateAuthority, restored: &CertificateAuthority) -> bool {
    let is_superseded = own.is_superseded_by(restored);
    if is_superseded {
        *own = restored.clone();
    }
    is_superseded
}

pub(crate) fn secret_name(uid: &MeshUid) -> String {
    format!("{}{uid}", secret::AUTHORITY_PREFIX)
}

fn secret_of(mesh: &ValidatedMesh) -> AuthoritySecret {
    AuthoritySecret {
        name: secret_name(&mesh.uid),
        kind: AuthorityKind::Mesh,
        subject: format!("mesh {}", mesh.uid),
        labels: labels::for_mesh_object(&mesh.uid, COMPONENT),
        // This annotation links the Secret to the mesh's name. A recreated PeatMesh finds its CA by it. After a
        // deletion, the operator needs it to name the ConfigMaps to delete.
        annotations: [(annotation::MESH.to_owned(), mesh.key.to_string())].into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mesh(annotations: &str, status: &str) -> PeatMesh {
        let text = format!(
            "{{apiVersion: peat.mesh/v1alpha1, kind: PeatMesh, metadata: {{name: harbour, namespace: coast, uid: u1, \
             annotations: {annotations}}}, spec: {{}}, status: {status}}}"
        );
        serde_yaml::from_str(&text).unwrap()
    }

    #[test]
    fn authority_is_replaced_only_with_consent() {
        let status = "{authority: {certificates: [{subject: s, publicKey: abcd, notAfter: later}]}}";
        let secret = secret_of(&peat_operator_core::mesh::validate(&mesh("{}", "{}")).unwrap());
        let uid = MeshUid(String::new());
        let check = |mesh: &PeatMesh| PreviousAuthority::of(mesh, &uid).check_replaceable(&secret);
        assert!(check(&mesh("{}", "{}")).is_ok());
        assert!(check(&mesh("{peat.mesh/replace-authority: abcd}", status)).is_ok());
        for annotations in ["{}", "{peat.mesh/replace-authority: 'true'}", "{peat.mesh/replace-authority: dcba}"] {
            let error = check(&mesh(annotations, status)).unwrap_err();
            assert_eq!(error.reason(), "AuthorityLost");
            let text = error.to_string();
            assert!(text.contains("peat-authority-u1") && text.contains("replace-authority: abcd"), "{text}");
        }
    }
}
