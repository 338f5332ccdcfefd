//! Names that operator, node, chart and tests must agree on.

pub mod disk;
pub mod flags;
pub mod hold;
mod join;
pub mod stream;

pub use join::join_message;

/// API group of both custom resources.
pub const GROUP: &str = "peat.mesh";
/// The collection of the signed orders and reports of PeatDeliveries. Applications cannot write to it.
pub const DELIVERY_COLLECTION: &str = "peat.deliveries";
/// The collection in which the stores of a site record what they serve. It never leaves the site.
pub const STORE_COLLECTION: &str = "peat.stores";
/// The collection of the descriptions of files. The id of a document in it is the name of its file. Applications write to
/// it only by putting or deleting a file.
pub const FILE_COLLECTION: &str = "peat.files";
/// Begins the names of the collections of `peat-bridge`. They are last-writer-wins on every node.
pub const BRIDGE_COLLECTION_PREFIX: &str = "peat.bridge.";
/// The stored version of the custom resources, which the operator and the plugin call. Every release serves it.
pub const VERSION: &str = "v1alpha1";
/// The version that the manual uses. It has the same schema.
pub const STABLE_VERSION: &str = "v1";

/// Whether every node keeps only the last write of the documents of `collection`, whatever its flags say.
pub fn is_always_last_writer_wins(collection: &str) -> bool {
    collection.starts_with(BRIDGE_COLLECTION_PREFIX)
}

/// Whether `collection` is a queue: its writer deletes each document when it has arrived, and then reuses its id.
pub fn is_queue(collection: &str) -> bool {
    collection.starts_with(stream::COLLECTION_PREFIX)
}

/// Annotations, on pods unless stated otherwise.
pub mod annotation {
    /// Requests a sidecar: `<mesh>`, `<namespace>/<mesh>`, `true` (the default mesh of the namespace) or `false`. Also
    /// on namespaces, where it names the default mesh.
    pub const INJECT: &str = "peat.mesh/inject";
    /// Overrides the image of the sidecar.
    pub const IMAGE: &str = "peat.mesh/image";
    /// Overrides the log filter of the sidecar.
    pub const LOG_LEVEL: &str = "peat.mesh/log-level";
    /// Overrides the TCP port of the API. 0: containers reach it at the socket only.
    pub const API_PORT: &str = "peat.mesh/api-port";
    /// Overrides the processor time that the sidecar requests.
    pub const CPU_REQUEST: &str = "peat.mesh/cpu-request";
    /// Overrides the limit of the sidecar's processor time.
    pub const CPU_LIMIT: &str = "peat.mesh/cpu-limit";
    /// Overrides the memory that the sidecar requests.
    pub const MEMORY_REQUEST: &str = "peat.mesh/memory-request";
    /// Overrides the limit of the sidecar's memory.
    pub const MEMORY_LIMIT: &str = "peat.mesh/memory-limit";
    /// Sets environment variables of the sidecar: lines `NAME=value`.
    pub const ENV: &str = "peat.mesh/env";
    /// A volume of the pod, of a PersistentVolumeClaim, for store and key of the sidecar.
    pub const STORE_VOLUME: &str = "peat.mesh/store-volume";
    /// Overrides how long applications wait for the first sync, such as `2m`. `0s`: they do not wait.
    pub const FIRST_SYNC_TIMEOUT: &str = "peat.mesh/first-sync-timeout";
    /// What the pod's node holds, such as `charts,*:aurora`: at most what `spec.sidecar.hold` of the mesh has.
    pub const HOLD: &str = "peat.mesh/hold";
    /// Set by the operator: hash of the injected sidecar.
    pub const INJECTED: &str = "peat.mesh/injected";
    /// Set by the operator: why the pod has no sidecar, or how its sidecar differs from the usual one.
    pub const STATUS: &str = "peat.mesh/status";
    /// On a PeatMesh whose certificate authority is lost: the public key of that authority, which allows the operator
    /// to create a new one.
    pub const REPLACE_AUTHORITY: &str = "peat.mesh/replace-authority";
    /// On a PeatMesh: the newest public key of its certificate authority, to which the operator then adds a successor.
    pub const ROTATE_AUTHORITY: &str = "peat.mesh/rotate-authority";
    /// On a Secret in the operator's namespace: `<namespace>/<name>` of the PeatMesh that it is for.
    pub const MESH: &str = "peat.mesh/mesh";
    /// Set by the operator on the Secret of a certificate authority: sites or a hub know its key, so it is never deleted.
    pub const FEDERATED: &str = "peat.mesh/federated";
    /// Set by the operator on the PeatPeer of a site that had a certificate and no PeatPeer, as after a restore.
    pub const ADOPTED: &str = "peat.mesh/adopted";
    /// Set by the operator on the Service of a gateway: the node port that it has had first.
    pub const FIRST_NODE_PORT: &str = "peat.mesh/first-node-port";
    /// Set by `kubectl peat backup` on a PeatMesh: when its last complete backup began, in RFC 3339.
    pub const LAST_BACKUP: &str = "peat.mesh/last-backup";
    /// Set with [`LAST_BACKUP`]: the first digits of each key in `spec.sites.revoked` of that backup, separated by commas.
    pub const LAST_BACKUP_REVOKED: &str = "peat.mesh/last-backup-revoked";
    /// Set with [`LAST_BACKUP`]: the first digits of the newest key of the CA in that backup.
    pub const LAST_BACKUP_KEY: &str = "peat.mesh/last-backup-key";
    /// Set by `kubectl peat restore` on the claim that it has filled, and on each PeatDelivery: the time of the backup.
    pub const RESTORED: &str = "peat.mesh/restored";
    /// Set by `kubectl peat deliver` on a PeatDelivery: the flags that chose its images, as JSON.
    pub const IMAGE_FLAGS: &str = "peat.mesh/image-flags";
    /// Of OpenShift, on a namespace: `<first>/<count>` of the user IDs that its pods may have.
    pub const OPENSHIFT_USERS: &str = "openshift.io/sa.scc.uid-range";
    /// Of the cluster autoscaler: names of `emptyDir` volumes, separated by commas, with which it may evict the pod.
    pub const EVICTABLE_VOLUMES: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";
}

/// Labels that the operator sets or reads.
pub mod label {
    /// On a namespace: `enabled` requests a sidecar for all its pods.
    pub const INJECT: &str = "peat.mesh/inject";
    /// The value of [`INJECT`] that enables injection.
    pub const INJECT_ENABLED: &str = "enabled";
    /// On injected pods, PeatPeers and ConfigMaps: UID of the mesh. (A name can exceed the 63 characters of a label
    /// value.)
    pub const MESH_UID: &str = "peat.mesh/mesh-uid";
    /// On the PeatPeer of a pod that holds less than its mesh.
    pub const PARTIAL: &str = "peat.mesh/partial";
    /// On the PeatPeer of a machine that has used a shared invitation: the name of that.
    pub const INVITATION: &str = "peat.mesh/invitation";
    /// On no pod. The Service of a gateway selects it while the hub has sites and no `spec.expose`.
    pub const CLOSED: &str = "peat.mesh/closed";
    /// On the pods of `spec.persistence` and their claims: name of their StatefulSet.
    pub const STORE: &str = "peat.mesh/store";
    /// On a Kubernetes node: its zone.
    pub const ZONE: &str = "topology.kubernetes.io/zone";
    /// The recommended labels of Kubernetes.
    pub const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
    /// The recommended labels of Kubernetes.
    pub const NAME: &str = "app.kubernetes.io/name";
    /// The recommended labels of Kubernetes.
    pub const COMPONENT: &str = "app.kubernetes.io/component";
    /// The recommended labels of Kubernetes.
    pub const PART_OF: &str = "app.kubernetes.io/part-of";
}

/// The sidecar container, its volumes and paths.
pub mod sidecar {
    /// Name of the container.
    pub const CONTAINER: &str = "peat-node";
    /// User ID and group ID of every image that Peat builds.
    pub const UID: i64 = 65532;
    /// Memory volume with private key and certificate. No other container mounts it.
    pub const VOLUME_KEYS: &str = "peat-keys";
    /// Where [`VOLUME_KEYS`] is mounted.
    pub const KEY_DIR: &str = "/var/run/peat/keys";
    /// Volume of the API socket.
    pub const VOLUME_RUN: &str = "peat-run";
    /// Where [`VOLUME_RUN`] is mounted.
    pub const RUN_DIR: &str = "/run/peat";
    /// The API socket.
    pub const SOCKET: &str = "/run/peat/peat.sock";
    /// The socket of the liveness probe. An application may take all connections of the other one.
    pub const PROBE_SOCKET: &str = "/run/peat/probe.sock";
    /// Disk volume of the store.
    pub const VOLUME_DATA: &str = "peat-data";
    /// Where [`VOLUME_DATA`] is mounted.
    pub const DATA_DIR: &str = "/var/lib/peat";
    /// Volume of the projected service account token.
    pub const VOLUME_TOKEN: &str = "peat-token";
    /// Where [`VOLUME_TOKEN`] is mounted.
    pub const TOKEN_DIR: &str = "/var/run/peat/token";
    /// Path of the token.
    pub const TOKEN_FILE: &str = "/var/run/peat/token/token";
    /// Lifetime of the token, in seconds.
    pub const TOKEN_SECONDS: i64 = 3600;
    /// Folder of the volumes of `spec.sidecar.volumes`.
    pub const FILES_DIR: &str = "/etc/peat";
    /// Prefix of the names of these volumes.
    pub const VOLUME_FILES_PREFIX: &str = "peat-etc-";
    /// Volume of the mesh's ConfigMap, which is optional.
    pub const VOLUME_MESH: &str = "peat-mesh";
    /// Where [`VOLUME_MESH`] is mounted.
    pub const MESH_DIR: &str = "/etc/peat/mesh";
}

/// Name prefix of the stores of `spec.persistence`.
pub const STORE_PREFIX: &str = "peat-store-";

/// The only collection whose documents are replaced whole, with the profile Production or after `peat-node init`.
pub const REPLACED_WHOLE: &str = "platforms";

/// Audience of the projected service account token.
pub const TOKEN_AUDIENCE: &str = "peat-operator";

/// Ports.
pub mod port {
    /// Default TCP port of the application API, on the pod's loopback address.
    pub const API: u16 = 50051;
    /// UDP port at which nodes accept QUIC.
    pub const MESH: u16 = 11204;
    /// TCP port of the node's health and metrics, on the pod IP.
    pub const NODE_ADMIN: u16 = 11205;
    /// TCP port at which a store serves the registry of `spec.registry`.
    pub const REGISTRY: u16 = 11206;
    /// TCP port of the operator's admission webhook.
    pub const WEBHOOK: u16 = 9443;
    /// TCP port of the operator's membership server.
    pub const MEMBERSHIP: u16 = 8443;
    /// TCP port of the operator's health and metrics.
    pub const OPERATOR_ADMIN: u16 = 8080;
}

/// Environment variables of the node. Each flag has one, with the prefix `PEAT_NODE_`.
pub mod env {
    /// Downward API: name of the pod.
    pub const POD_NAME: &str = "PEAT_NODE_POD_NAME";
    /// Downward API: namespace of the pod.
    pub const POD_NAMESPACE: &str = "PEAT_NODE_POD_NAMESPACE";
    /// Downward API: UID of the pod.
    pub const POD_UID: &str = "PEAT_NODE_POD_UID";
    /// Downward API: IP of the pod.
    pub const POD_IP: &str = "PEAT_NODE_POD_IP";
    /// Downward API: name of the Kubernetes node.
    pub const NODE_NAME: &str = "PEAT_NODE_NODE_NAME";
    /// Identity of the mesh: `spec.meshID`, else the UID. The trust domain of its SPIFFE IDs.
    pub const MESH_ID: &str = "PEAT_NODE_MESH_UID";
    /// `<namespace>/<name>` of the mesh, for messages.
    pub const MESH_NAME: &str = "PEAT_NODE_MESH_NAME";
    /// `https://host:port` of the membership server.
    pub const MEMBERSHIP_URL: &str = "PEAT_NODE_MEMBERSHIP_URL";
    /// PEM of the operator's certificate authorities.
    pub const MEMBERSHIP_CA: &str = "PEAT_NODE_MEMBERSHIP_CA";
    /// Path of the projected token.
    pub const TOKEN_FILE: &str = "PEAT_NODE_TOKEN_FILE";
    /// Folder of key and certificate.
    pub const KEY_DIR: &str = "PEAT_NODE_KEY_DIR";
    /// Folder of the mounted ConfigMap of the mesh.
    pub const MESH_DIR: &str = "PEAT_NODE_MESH_DIR";
    /// Folder of the store.
    pub const DATA_DIR: &str = "PEAT_NODE_DATA_DIR";
    /// Listeners of the application API, comma separated.
    pub const LISTEN: &str = "PEAT_NODE_LISTEN";
    /// Listener of health and metrics.
    pub const ADMIN_LISTEN: &str = "PEAT_NODE_ADMIN_LISTEN";
    /// UDP port of the mesh.
    pub const IROH_UDP_PORT: &str = "PEAT_NODE_IROH_UDP_PORT";
    /// Log filter.
    pub const LOG_LEVEL: &str = "PEAT_NODE_LOG_LEVEL";

    /// The API that subcommands such as `peat-node doc` call. `spec.sidecar.env` may override it.
    pub const API: &str = "PEAT_NODE_API";
    /// Permissions of the API socket. `spec.sidecar.env` may override it.
    pub const SOCKET_MODE: &str = "PEAT_NODE_SOCKET_MODE";
    /// Seconds between SIGTERM and SIGKILL, if the pod does not have the default of 30. `spec.sidecar.env` may override
    /// it.
    pub const GRACE_PERIOD: &str = "PEAT_NODE_GRACE_PERIOD_SECS";
    /// Seconds for which the API of a new node waits for the first sync. Images of earlier releases ignore it.
    pub const FIRST_SYNC_TIMEOUT: &str = "PEAT_NODE_FIRST_SYNC_TIMEOUT_SECS";
    /// What a node holds. Images of earlier releases ignore it.
    pub const HOLD: &str = "PEAT_NODE_HOLD";
    /// Whether the node's data ends with its pod. Images of earlier releases ignore it.
    pub const EPHEMERAL: &str = "PEAT_NODE_EPHEMERAL";
    /// Whether `spec.podRights` restricts the node's pod. Images of earlier releases ignore it.
    pub const RESTRICTED: &str = "PEAT_NODE_RESTRICTED";

    /// The size limit of the node's volume. `spec.sidecar.env` may override it, and set it for stores. Images of earlier
    /// releases ignore it.
    pub const DISK_LIMIT: &str = "PEAT_NODE_DISK_LIMIT_BYTES";
    /// `spec.documentFormat`. Images of earlier releases ignore it.
    pub const DOCUMENT_FORMAT: &str = "PEAT_NODE_DOCUMENT_FORMAT";
    /// Collections whose documents are replaced whole.
    pub const LATEST_COLLECTIONS: &str = "PEAT_NODE_LATEST_COLLECTIONS";
    /// Set by the profile Production. Images of earlier releases ignore it.
    pub const FIRST_SYNC_WITHOUT_HUB: &str = "PEAT_NODE_FIRST_SYNC_WITHOUT_HUB";
    /// Set by the profile Production at a site, so that its stores skip other platforms.
    pub const IMAGE_PLATFORMS: &str = "PEAT_NODE_IMAGE_PLATFORMS";
    /// Which files a node keeps. `spec.sidecar.env` sets it, and stores then keep all.
    pub const FILES: &str = "PEAT_NODE_FILES";
    /// Disk space for files. `spec.sidecar.env` may override it, except in stores.
    pub const FILES_MAX_BYTES: &str = "PEAT_NODE_FILES_MAX_BYTES";

    /// URL of the relay, in stores. `spec.sidecar.env` may override it.
    pub const RELAY: &str = "PEAT_NODE_RELAY";
    /// PEM of the relay's certificate authorities, in stores. `spec.sidecar.env` may override it.
    pub const RELAY_CA: &str = "PEAT_NODE_RELAY_CA";
    /// The CA certificates with which a web proxy inspects TLS.
    pub const PROXY_CA: &str = "PEAT_NODE_PROXY_CA";

    /// Whether a store with a registry is that of a hub or of a site.
    pub const DELIVERIES: &str = "PEAT_NODE_DELIVERIES";
    /// The address of that registry.
    pub const REGISTRY_LISTEN: &str = "PEAT_NODE_REGISTRY_LISTEN";
    /// Its passwords.
    pub const REGISTRY_TOKEN_FILE: &str = "PEAT_NODE_REGISTRY_TOKEN_FILE";
    /// Its certificate.
    pub const REGISTRY_TLS_CERT: &str = "PEAT_NODE_REGISTRY_TLS_CERT";
    /// The key of that.
    pub const REGISTRY_TLS_KEY: &str = "PEAT_NODE_REGISTRY_TLS_KEY";

    /// Variables that the operator always sets and that `spec.sidecar.env` must not set.
    pub const INJECTED: [&str; 17] = [
        POD_NAME,
        POD_NAMESPACE,
        POD_UID,
        POD_IP,
        NODE_NAME,
        MESH_ID,
        MESH_NAME,
        MEMBERSHIP_URL,
        MEMBERSHIP_CA,
        TOKEN_FILE,
        KEY_DIR,
        MESH_DIR,
        DATA_DIR,
        LISTEN,
        ADMIN_LISTEN,
        IROH_UDP_PORT,
        LOG_LEVEL,
    ];
}

/// Keys of a mesh's ConfigMap, which exists in every namespace that has pods of the mesh; see [`mesh_config_map`].
pub mod config_map {
    /// URL of the membership server.
    pub const MEMBERSHIP: &str = "membership";
    /// PEM of the operator's certificate authorities.
    pub const CA: &str = "ca.crt";
    /// PEM of the mesh's certificate authorities.
    pub const TRUST_BUNDLE: &str = "trust-bundle.pem";
    /// Bootstrap peers: at most 16 lines `<endpoint id>@<ip>:<port>`.
    pub const BOOTSTRAP: &str = "bootstrap";

    /// The key that has the size of the claim of a store, in bytes. Only in the namespace of the mesh.
    pub fn claim_size(pod: &str) -> String {
        format!("claim-size-{pod}")
    }
}

/// The documents that carry orders for workload agents. Signatures cover these values.
pub mod command {
    /// The collection of one-time commands, which have the fields of `peat.sidecar.v1.Command`.
    pub const COMMANDS: &str = "commands";
    /// The collection of desired workloads. The id of a document is `AGENT:WORKLOAD`.
    pub const DESIRED: &str = "desired";

    /// The partition of commands and files that are for no single site.
    pub const EVERYBODY: &str = "all";

    /// The partition that every site holds in which `target` names an agent.
    pub fn partition_for(target: &str) -> &str {
        if target == "*" || target.starts_with("label:") {
            EVERYBODY
        } else {
            target.split(':').next().unwrap_or(target)
        }
    }

    /// The id of a command for `target`. `unique` has no `:`, and so is in [`EVERYBODY`] by itself.
    pub fn id_for(target: &str, unique: &str) -> String {
        match partition_for(target) {
            EVERYBODY | "" => unique.to_owned(),
            partition => format!("{partition}:{unique}"),
        }
    }

    /// The agent that a document of [`DESIRED`] is for.
    pub fn desired_target(id: &str) -> Option<&str> {
        Some(id.split_once(':')?.0)
    }

    /// The command type of a document of [`DESIRED`].
    pub const fn desired_type(is_deleted: bool) -> &'static str {
        if is_deleted { "workload.delete" } else { "workload.apply" }
    }
}

/// Secrets, all in the operator's namespace.
pub mod secret {
    /// In the Secret of an authority: all keys that it has had, once it was rotated.
    pub const LINEAGE: &str = "lineage";
    /// In the Secret of a hub's authority: the ledger of its sites.
    pub const LEDGER: &str = "sites";
    /// Certificate authority for TLS of webhook and membership server.
    pub const OPERATOR_CA: &str = "peat-operator-ca";
    /// Name prefix of a mesh's certificate authority; the UID of the mesh follows.
    pub const AUTHORITY_PREFIX: &str = "peat-authority-";
    /// Name prefix of the invitations that `kubectl peat join` stores.
    pub const INVITATION_PREFIX: &str = "peat-invitation-";
    /// Key of the text in the Secret of an invitation.
    pub const INVITATION: &str = "invitation";
}

/// Name of a mesh's ConfigMap: `peat-<mesh>-<first 8 characters of the UID>`. A long mesh name is truncated, so that
/// the result is a DNS subdomain of at most 253 characters (RFC 1123).
pub fn mesh_config_map(mesh: &str, uid: &str) -> String {
    suffixed("peat-", mesh, uid)
}

/// Name of a pod's first PeatPeer: `<pod>-<first 8 characters of the pod's UID>`, truncated like [`mesh_config_map`].
pub fn peer(pod: &str, uid: &str) -> String {
    suffixed("", pod, uid)
}

fn suffixed(prefix: &str, name: &str, uid: &str) -> String {
    // Leaves space for the `-<revision>` of a replaced PeatPeer.
    const MAX_LENGTH: usize = 253 - 8;
    let short_uid: String = uid.chars().take(8).collect();
    let truncated: String = name.chars().take(MAX_LENGTH - prefix.len() - short_uid.len() - 1).collect();
    format!("{prefix}{}-{short_uid}", truncated.trim_end_matches(['-', '.']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_include_short_uid() {
        assert_eq!(peer("ferry-0", "0f9a3c5d-1111-2222-3333-444455556666"), "ferry-0-0f9a3c5d");
        assert_eq!(mesh_config_map("harbour", "0f9a3c5d-1"), "peat-harbour-0f9a3c5d");
    }

    #[test]
    fn long_names_are_truncated() {
        let name = mesh_config_map(&"a".repeat(253), "0f9a3c5d");
        assert!(name.len() <= 245);
        assert!(name.ends_with("a-0f9a3c5d"));
    }
}
