//! The flags of the node, in the order and under the headings of `--help`.
//!
//! The help texts are also the reference in docs/reference/flags.md, and for [`hidden`] flags in
//! docs/reference/other-ways.md. A text names the default as `[default: …]`, which `--print-config` repeats.
#![allow(missing_docs, reason = "the help texts say it")]

use super::{AttachmentFlags, Secret, UnsupportedFlags};
use clap::Args;
use peat_cli::hidden;

/// All flags of the node, as text.
#[derive(Debug, Clone, Default, Args)]
pub struct RawArgs {
    #[command(flatten, next_help_heading = "Node")]
    pub node: NodeFlags,
    #[command(flatten, next_help_heading = "API")]
    pub api: ApiFlags,
    #[command(flatten, next_help_heading = "Documents")]
    pub documents: DocumentFlags,
    #[command(flatten, next_help_heading = "Files")]
    pub files: FileFlags,
    #[command(flatten, next_help_heading = hidden::SEND_A_FILE)]
    pub attachments: AttachmentFlags,
    #[command(flatten, next_help_heading = "Mesh")]
    pub mesh: MeshFlags,
    #[command(flatten, next_help_heading = "Mesh without the operator")]
    pub unmanaged: UnmanagedFlags,
    #[command(flatten, next_help_heading = hidden::UDS)]
    pub agent: AgentFlags,
    #[command(flatten, next_help_heading = hidden::SET_BY_THE_OPERATOR)]
    pub managed: ManagedFlags,
    #[command(flatten, next_help_heading = hidden::OBSOLETE)]
    pub unsupported: UnsupportedFlags,
}

/// The process: directories, name, health, logs and configuration.
#[derive(Debug, Clone, Default, Args)]
pub struct NodeFlags {
    /// Directory of the document store and, without --key-dir, of the node's key [default: /data/peat-node]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Directory of the node's private key, which determines its endpoint id. Set it to keep the key apart from the
    /// data [default: the data directory]
    #[arg(long, value_name = "DIR")]
    pub key_dir: Option<String>,
    /// Readable name of this node. It appears in its status and in that of its peers [default: the pod's name, or a
    /// random one that is kept in the data directory]
    #[arg(long, value_name = "NAME")]
    pub node_id: Option<String>,
    /// Address of health checks and metrics, `IP:PORT`, over HTTP without authentication. Set it for probes, for
    /// Prometheus and for discovery by DNS [default: off]
    #[arg(long, value_name = "ADDRESS")]
    pub admin_listen: Option<String>,
    /// Seconds from SIGTERM until the process is killed, 1 to 86400. The node uses up to about half of this time to
    /// wait until a peer has stored all documents [default: 30]
    #[arg(long, value_name = "SECONDS")]
    pub grace_period_secs: Option<String>,
    /// Most seconds for which a node with a new store delays API calls while it waits for its initial sync, 0 to 86400.
    /// A sidecar that is alone in its mesh does not wait [default: 0]
    #[arg(long, value_name = "SECONDS")]
    pub first_sync_timeout_secs: Option<String>,
    /// In a cluster: stop waiting for the initial sync once the node has the documents of that cluster, even without
    /// those of the hub [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub first_sync_without_hub: Option<String>,
    /// Log level (`error`, `warn`, `info`, `debug` or `trace`), or a filter such as `info,peat=debug`. `peat-node
    /// log-level` changes it while the node runs [default: info]
    #[arg(long, value_name = "FILTER")]
    pub log_level: Option<String>,
    /// Format of the log on standard error: `text` or `json` [default: text]
    #[arg(long, value_name = "FORMAT")]
    pub log_format: Option<String>,
    /// OpenTelemetry collector for traces of API calls and sync, by OTLP over gRPC: `http://HOST:PORT` [default: off]
    #[arg(long, value_name = "URL")]
    pub otlp_endpoint: Option<String>,
    /// YAML file with values for these flags, such as `data-dir: ./data`. Flags and environment variables override it
    #[arg(long, value_name = "FILE")]
    pub config: Option<String>,
    /// Print the value of every flag and its origin, without secrets, and exit [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub print_config: Option<String>,
}

/// Listeners of the API, authentication and limits.
#[derive(Debug, Clone, Default, Args)]
pub struct ApiFlags {
    /// Address of the API: `tcp://IP:PORT` or `unix:///PATH`. Separate several by commas, or repeat the flag [default:
    /// tcp://127.0.0.1:50051]
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    pub listen: Vec<String>,
    /// Permissions of the API's Unix sockets, octal. Any user who can open a socket can read and write all documents
    /// [default: 0600]
    #[arg(long, value_name = "MODE")]
    pub socket_mode: Option<String>,
    /// Which callers must authenticate. `open`: callers from beyond loopback, but only if --api-token-file or
    /// --api-tls-client-ca is set. `required`: callers from beyond loopback, over TLS; the node does not start without
    /// the files for that. `all`: every caller, also on loopback and Unix sockets [default: open]
    #[arg(long, value_name = "RULE")]
    pub api_auth: Option<String>,
    /// Certificate chain of the API, PEM. TCP listeners beyond loopback then use TLS, and with `--api-auth all` those
    /// on loopback too
    #[arg(long, value_name = "FILE")]
    pub api_tls_cert: Option<String>,
    /// Private key of --api-tls-cert, PEM
    #[arg(long, value_name = "FILE")]
    pub api_tls_key: Option<String>,
    /// CA certificates of callers, PEM. The node admits callers with a certificate that one of these CAs has signed.
    /// Needs --api-tls-cert
    #[arg(long, value_name = "FILE")]
    pub api_tls_client_ca: Option<String>,
    /// File of tokens, one on each line. Callers that send one as `authorization: Bearer TOKEN` are admitted. The
    /// word `pull` or `push` after a token limits it to the registry
    #[arg(long, value_name = "FILE")]
    pub api_token_file: Option<String>,
    /// Origins of web pages that may call the API, such as `https://app.example`; `*`: all pages. Separate several by
    /// commas, or repeat the flag [default: pages of the node itself]
    #[arg(long, value_name = "ORIGIN", value_delimiter = ',')]
    pub api_cors_origin: Vec<String>,
    /// Serve the images of the mesh as an OCI registry, at the address of the API. Needs --files, and authentication
    /// beyond loopback [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub registry: Option<String>,
    /// Let callers push and delete images in the registry, unless they have a `pull` token. Implies --registry
    /// [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub registry_push: Option<String>,
    /// Deadline in seconds for calls that set none, 1 to 86400. Streams have none [default: 120]
    #[arg(long, value_name = "SECONDS", hide = true, help_heading = hidden::HTTP_TUNING)]
    pub rpc_default_timeout_secs: Option<String>,
    /// Longest deadline in seconds that a caller may set, 1 to 86400; longer ones are shortened [default: 300]
    #[arg(long, value_name = "SECONDS", hide = true, help_heading = hidden::HTTP_TUNING)]
    pub rpc_max_timeout_secs: Option<String>,
    /// Seconds in which a caller must send the header of a request, 1 to 3600, or its connection is closed [default:
    /// 30]
    #[arg(long, value_name = "SECONDS", hide = true, help_heading = hidden::HTTP_TUNING)]
    pub http_header_read_timeout_secs: Option<String>,
    /// Seconds without a call after which a connection is closed, 1 to 86400. An open stream counts as a call [default:
    /// 300]
    #[arg(long, value_name = "SECONDS", hide = true, help_heading = hidden::HTTP_TUNING)]
    pub http_max_connection_idle_secs: Option<String>,
    /// Most connections at a time, 1 to 65535. Further ones wait until another is closed [default: 1024]
    #[arg(long, value_name = "COUNT", hide = true, help_heading = hidden::HTTP_TUNING)]
    pub http_max_connections: Option<String>,
    /// Seconds between the HTTP/2 pings that detect broken connections, 1 to 3600 [default: 30]
    #[arg(long, value_name = "SECONDS", hide = true, help_heading = hidden::HTTP_TUNING)]
    pub http2_keepalive_interval_secs: Option<String>,
    /// Seconds in which a caller must answer an HTTP/2 ping, 1 to 3600, or its connection is closed [default: 20]
    #[arg(long, value_name = "SECONDS", hide = true, help_heading = hidden::HTTP_TUNING)]
    pub http2_keepalive_timeout_secs: Option<String>,
    /// Most calls at a time on one HTTP/2 connection, 1 to 65535 [default: 128]
    #[arg(long, value_name = "COUNT", hide = true, help_heading = hidden::HTTP_TUNING)]
    pub http2_max_concurrent_streams: Option<String>,
}

/// How documents merge, how much may be stored, and encryption.
#[derive(Debug, Clone, Default, Args)]
pub struct DocumentFlags {
    /// Collections in which the latest write replaces the whole document (last-writer-wins). All others merge field by
    /// field. Separate them by commas, and set the same list on all nodes. Existing documents stay as they are
    /// [default: platforms,nodes,tracks,beacons,cells]
    #[arg(long, value_name = "COLLECTION", value_delimiter = ',')]
    pub latest_collections: Vec<String>,
    /// Largest document that callers may write, in bytes of JSON, 1024 to 2097152. A merge of concurrent writes may
    /// exceed it [default: 1572864]
    #[arg(long, value_name = "BYTES")]
    pub max_document_bytes: Option<String>,
    /// Disk space that documents, histories and files may take together, such as `1Gi`. Set it if the volume has a limit
    /// that its file system does not show [default: the free space of the file system]
    #[arg(long, value_name = "BYTES")]
    pub disk_limit_bytes: Option<String>,
    /// Size of live documents and their histories at which the node refuses puts, such as `384Mi`. It does not limit
    /// documents from peers [default: no limit]
    #[arg(long, value_name = "BYTES", hide = true, help_heading = hidden::LIMIT_THE_DISK)]
    pub quota_bytes: Option<String>,
    /// Number of documents at which the node refuses puts of new ones [default: no limit]
    #[arg(long, value_name = "COUNT", hide = true, help_heading = hidden::LIMIT_THE_DISK)]
    pub quota_documents: Option<String>,
    /// Most puts in a second; the node refuses further ones [default: no limit]
    #[arg(long, value_name = "COUNT")]
    pub quota_put_rate: Option<String>,
    /// Key that encrypts documents before they are stored and sent, 32 bytes in base64. Peers without it see
    /// ciphertext. Documents are then last-writer-wins. Prefer --encryption-key-file
    #[arg(long, value_name = "BASE64")]
    pub encryption_key: Option<Secret>,
    /// File of keys for documents, as for --encryption-key, one on each line. The node encrypts with the first key, and
    /// decrypts with any of them. Documents are then last-writer-wins
    #[arg(long, value_name = "FILE")]
    pub encryption_key_file: Option<String>,
    /// File of keys that encrypt the store on this node's disk, 32 bytes in base64 on each line. The node encrypts with
    /// the first key, and decrypts with any of them [default: not encrypted]
    #[arg(long, value_name = "FILE")]
    pub store_key_file: Option<String>,
    /// Hours for which nodes keep the full tombstone of a deleted document and send it to others, 1 to 87600.
    /// Afterwards a short record keeps the document deleted. A policy of the collection overrides this [default: 168]
    #[arg(long, value_name = "HOURS")]
    pub tombstone_ttl_hours: Option<String>,
    /// Minimum seconds between two scans of the store for old tombstones, 1 to 86400. A large store is scanned less
    /// often [default: 300]
    #[arg(long, value_name = "SECONDS")]
    pub gc_interval_secs: Option<String>,
    /// Most tombstones that are garbage-collected in one batch, 1 to 65536 [default: 1000]
    #[arg(long, value_name = "COUNT")]
    pub gc_batch_size: Option<String>,
}

/// The content of files.
#[derive(Debug, Clone, Default, Args)]
pub struct FileFlags {
    /// Which files this node stores. `none`: it only lists files, and forwards no content. `wanted`: files that are put
    /// or read here, are sent to this node, or pass through it. `all`: every file, as on gateways and store-and-forward
    /// nodes [default: none]
    #[arg(long, value_name = "WHICH")]
    pub files: Option<String>,
    /// Most disk space for files, such as `20GB` or `2Gi`. A tenth of the disk, up to 1 GiB, is always reserved for
    /// documents [default: no limit]
    #[arg(long, value_name = "BYTES", hide = true, help_heading = hidden::LIMIT_THE_DISK)]
    pub files_max_bytes: Option<String>,
    /// Rate limit for files in bytes per second, such as `20kB`, for each direction of each link. Documents go before
    /// files even without it [default: no limit]
    #[arg(long, value_name = "BYTES")]
    pub files_rate: Option<String>,
    /// The platforms for which this node fetches the layers of an image, such as `linux/arm64`, `native` or `all`.
    /// Separate several by commas, or repeat the flag [default: `native`, and `all` with `--files all`]
    #[arg(long, value_name = "PLATFORM", value_delimiter = ',')]
    pub image_platforms: Vec<String>,
    /// Refuse to move or delete the tags of images that another node has set [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub protect_tags: Option<String>,
}

/// Sync and sockets, in every mesh.
#[derive(Debug, Clone, Default, Args)]
pub struct MeshFlags {
    /// Exchange documents with peers from the start. With `false`, the node does so after a call of `StartSync`
    /// [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub auto_sync: Option<String>,
    /// Format of large documents and keyed lists: `1` or `2`. Set `2` once all nodes are upgraded. Releases up to
    /// 753cf511 do not receive documents in format 2, and cannot open a store that has one [default: the last value; at
    /// first 2 in a new mesh, and 1 in an upgraded one]
    #[arg(long, value_name = "NUMBER", hide = true, help_heading = hidden::UPGRADE_A_MESH)]
    pub document_format: Option<String>,
    /// Access policy: a file with lines `COLLECTION read|write|both PEER` that restricts what peers may read and write.
    /// Commas separate several collections. It may change while the node runs [default: peers read and write
    /// everything]
    #[arg(long, value_name = "FILE", hide = true, help_heading = hidden::LIMIT_WHAT_FLOWS)]
    pub access_policy_file: Option<String>,
    /// Older name of `--access-policy-file`.
    #[arg(long, value_name = "FILE", hide = true, help_heading = hidden::OBSOLETE)]
    pub rights_file: Option<String>,
    /// Who may issue commands: a file with lines `NAME KEY [TYPE…]`, where KEY is an endpoint id or a public key.
    /// Applications receive only commands that a listed issuer has signed. A listed node signs the commands that its
    /// applications write. The file may change while the node runs [default: everybody may]
    #[arg(long, value_name = "FILE", hide = true, help_heading = hidden::NAME_SIGNERS)]
    pub command_issuers_file: Option<String>,
    /// Hold only these documents: a collection (`charts`), one partition of it (`commands:all`), or one partition of
    /// every collection (`*:aurora`). The partition of a document is its id up to the first `:`. Separate up to 1024
    /// entries by commas, or repeat the flag [default: what the invitation names, or else `*`: everything]
    #[arg(long, value_name = "PART", value_delimiter = ',')]
    pub hold: Vec<String>,
    /// Set this if the node's links are paid by the byte. The node and its peers then send less while idle, and notice
    /// a failure later. Links that are only slow do not need it [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub metered: Option<String>,
    /// The interfaces and networks that cost nothing, such as `eth*,wlan0,10.0.0.0/8`. The node prefers them, and all
    /// other paths count as metered. The listed paths stay in use during radio silence [default: no path]
    #[arg(long, value_name = "PATH", value_delimiter = ',')]
    pub unmetered: Vec<String>,
    /// Most bytes on metered paths in a month, such as `500MB`. At 90 %, files and bulk documents stop. At 100 %, only
    /// urgent documents and the hub's orders are sent [default: no limit]
    #[arg(long, value_name = "BYTES")]
    pub metered_budget: Option<String>,
    /// Day of the month on which --metered-budget starts again, in UTC, 1 to 31 [default: 1]
    #[arg(long, value_name = "DAY")]
    pub billing_day: Option<String>,
    /// Relay for nodes that cannot reach each other directly: `https://HOST[:PORT]`, or `http://` in a trusted network.
    /// Run `iroh-relay` there, and set the same on all nodes [default: off]
    #[arg(long, value_name = "URL")]
    pub relay: Option<String>,
    /// CA certificates of the relay, PEM: a file, or the text itself [default: those that browsers trust]
    #[arg(long, value_name = "FILE")]
    pub relay_ca: Option<String>,
    /// CA certificates of a web proxy that inspects TLS, PEM: a file, or the text itself. The node reaches the relay
    /// through the proxy that the environment variable `HTTPS_PROXY` names [default: no further CA]
    #[arg(long, value_name = "FILE")]
    pub proxy_ca: Option<String>,
    /// UDP port of the mesh. Set it where peers or firewalls need a fixed one; 0 lets the system choose [default: 0]
    #[arg(long, value_name = "PORT")]
    pub iroh_udp_port: Option<String>,
    /// IP address on which the mesh listens [default: all, IPv4 and IPv6]
    #[arg(long, value_name = "IP")]
    pub mesh_listen: Option<String>,
}

/// Name, key and peers of a mesh that no operator manages.
#[derive(Debug, Clone, Default, Args)]
pub struct UnmanagedFlags {
    /// Join a hub with the invitation that `kubectl peat invite` prints, instead of using a shared key. Once the node
    /// has joined, it needs neither file nor flag: its certificate is in the key directory
    #[arg(long, value_name = "FILE")]
    pub join_file: Option<String>,
    /// With --join-file: collections that never leave this machine, and in which it may write any document. Separate them
    /// by commas [default: no collection]
    #[arg(long, value_name = "COLLECTION", value_delimiter = ',')]
    pub local_collections: Vec<String>,
    /// Name of the mesh. Only nodes with the same name connect [default: peat-default]
    #[arg(long, value_name = "NAME")]
    pub app_id: Option<String>,
    /// Key of the mesh, 32 bytes in base64. Nodes without it are rejected. Prefer --shared-key-file
    #[arg(long, value_name = "BASE64")]
    pub shared_key: Option<Secret>,
    /// File of mesh keys, as for --shared-key, one on each line. The node presents the first and accepts all. The file
    /// may change while the node runs
    #[arg(long, value_name = "FILE")]
    pub shared_key_file: Option<String>,
    /// Connect to every node with the same --app-id if no key is set. For trusted networks [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[arg(hide = true, help_heading = hidden::JOIN)]
    pub allow_empty_key: Option<String>,
    /// Where the node's private key comes from. `own`: a random key, stored in the key directory. `derived`: computed
    /// from the mesh key and --node-id, so anybody with the mesh key can compute it too [default: own]
    #[arg(long, value_name = "KIND")]
    pub identity: Option<String>,
    /// Peer to stay connected to: `ID@HOST:PORT`, or `ID@https://RELAY`. `peat-node id` prints the ID of a node.
    /// Separate several by commas, or repeat the flag
    #[arg(long, value_name = "PEER", value_delimiter = ',')]
    pub peer: Vec<String>,
    /// How to find peers that --peer does not name: `mdns` on the local network, `dns` by --discovery-service,
    /// `gossip` through any peer that the node reaches. Separate several by commas [default: none]
    #[arg(long, value_name = "WAY", value_delimiter = ',')]
    pub discovery_mode: Vec<String>,
    /// DNS name of all nodes, such as that of a headless Service: `NAME` or `NAME:PORT`, with the port of their
    /// --admin-listen (11205 if not given). If there are SRV records for `_peat._tcp.NAME`, the node uses those instead
    #[arg(long, value_name = "NAME")]
    pub discovery_service: Option<String>,
    /// Seconds between two lookups by DNS or gossip, 1 to 3600 [default: 30]
    #[arg(long, value_name = "SECONDS")]
    pub discovery_interval: Option<String>,
    /// Older name of `--discovery-interval`.
    #[arg(long, value_name = "SECONDS", hide = true, help_heading = hidden::OBSOLETE)]
    pub discovery_interval_secs: Option<String>,
    /// Removes `mdns` from `--discovery-mode`, where peat-node 0.4.15 has it by default.
    #[arg(long, value_name = "BOOL", hide = true, num_args = 0..=1, default_missing_value = "true", help_heading = hidden::OBSOLETE)]
    pub disable_mdns: Option<String>,
}

/// A UDS Remote Agent whose state is copied into documents.
#[derive(Debug, Clone, Default, Args)]
pub struct AgentFlags {
    /// UDS Remote Agent whose status and packages the node copies into documents of the mesh: `http://HOST:PORT`, or
    /// `https://HOST:PORT` with --agent-tls-cert [default: off]
    #[arg(long, value_name = "URL", hide = true)]
    pub agent_addr: Option<String>,
    /// Seconds between two polls of the agent, 1 to 3600 [default: 10]
    #[arg(long, value_name = "SECONDS", hide = true)]
    pub agent_poll_interval: Option<String>,
    /// Collection for the agent's status: `platforms` or `nodes` [default: platforms]
    #[arg(long, value_name = "COLLECTION", hide = true)]
    pub agent_status_collection: Option<String>,
    /// Certificate chain that the node presents to the agent, PEM. The files of --agent-tls-* may change while the node
    /// runs
    #[arg(long, value_name = "FILE", hide = true)]
    pub agent_tls_cert: Option<String>,
    /// Private key of --agent-tls-cert, PEM
    #[arg(long, value_name = "FILE", hide = true)]
    pub agent_tls_key: Option<String>,
    /// CA certificates of the agent, PEM [default: those that browsers trust]
    #[arg(long, value_name = "FILE", hide = true)]
    pub agent_tls_ca: Option<String>,
}

/// Pod and mesh, as the operator's webhook describes them to a sidecar.
#[derive(Debug, Clone, Default, Args)]
pub struct ManagedFlags {
    /// Name of the pod
    #[arg(long, value_name = "NAME", hide = true)]
    pub pod_name: Option<String>,
    /// Namespace of the pod
    #[arg(long, value_name = "NAME", hide = true)]
    pub pod_namespace: Option<String>,
    /// UID of the pod
    #[arg(long, value_name = "UID", hide = true)]
    pub pod_uid: Option<String>,
    /// IP address of the pod
    #[arg(long, value_name = "IP", hide = true)]
    pub pod_ip: Option<String>,
    /// Name of the Kubernetes node
    #[arg(long, value_name = "NAME", hide = true)]
    pub node_name: Option<String>,
    /// Whether the data directory is lost with the pod or container. Nodes with a volume then do not rely on this
    /// node's copies when they drain, or narrow --hold [default: false without an operator or if the pod's name starts
    /// with `peat-store-`]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", help_heading = "Node")]
    pub ephemeral: Option<String>,
    /// Whether `spec.podRights` restricts the pod. Calls then wait until the node knows its rights [default: false]
    #[arg(long, value_name = "BOOL", hide = true)]
    pub restricted: Option<String>,
    /// The role of this store in PeatDeliveries: `hub` or `site` [default: none]
    #[arg(long, value_name = "ROLE", hide = true)]
    pub deliveries: Option<String>,
    /// Address at which a store with --deliveries serves only its registry
    #[arg(long, value_name = "IP:PORT", hide = true)]
    pub registry_listen: Option<String>,
    /// Tokens for --registry-listen, as in --api-token-file. With them, that registry accepts pushes
    #[arg(long, value_name = "FILE", hide = true)]
    pub registry_token_file: Option<String>,
    /// Certificate chain for --registry-listen, PEM
    #[arg(long, value_name = "FILE", hide = true)]
    pub registry_tls_cert: Option<String>,
    /// Private key of --registry-tls-cert, PEM
    #[arg(long, value_name = "FILE", hide = true)]
    pub registry_tls_key: Option<String>,
    /// UID of the mesh, the trust domain of its certificates
    #[arg(long, value_name = "UID", hide = true)]
    pub mesh_uid: Option<String>,
    /// Namespace and name of the mesh: `NAMESPACE/NAME`
    #[arg(long, value_name = "NAME", hide = true)]
    pub mesh_name: Option<String>,
    /// Membership server of the operator: `https://HOST:PORT`
    #[arg(long, value_name = "URL", hide = true)]
    pub membership_url: Option<String>,
    /// CA certificates of the membership server, as PEM text
    #[arg(long, value_name = "PEM", hide = true)]
    pub membership_ca: Option<String>,
    /// File with the pod's service account token for the membership server
    #[arg(long, value_name = "FILE", hide = true)]
    pub token_file: Option<String>,
    /// Directory with the mounted ConfigMap of the mesh, which overrides --membership-url and --membership-ca
    #[arg(long, value_name = "DIR", hide = true)]
    pub mesh_dir: Option<String>,
}
