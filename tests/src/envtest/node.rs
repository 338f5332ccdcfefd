//! The client side of `Membership.Join`, step by step, so that tests can also take a step wrongly.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::ResourceExt;
use kube::api::Api;
use peat_cluster::wait_for;
use peat_crds::names::join_message;
use peat_crds::{PeatMesh, names};
use peat_proto::membership::join_request::Message as Request;
use peat_proto::membership::join_response::Message as Response;
use peat_proto::membership::membership_client::MembershipClient;
use peat_proto::membership::{Hello, JoinRequest, JoinResponse, Joined, Proof};
use ring::rand::{SecureRandom, SystemRandom};
use ring::signature::{Ed25519KeyPair, KeyPair};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic::{Status, Streaming};

use super::token::request_token;
use super::{Harness, TIMEOUT, uid};

/// A client that joins like the node in a pod.
pub struct JoinClient {
    seed: [u8; 32],
    key: Ed25519KeyPair,
    /// The ID of its mesh.
    pub mesh: String,
    /// The UID of its pod.
    pub pod_uid: String,
    /// The token of its pod.
    pub token: String,
    /// The addresses that it announces.
    pub addresses: Vec<String>,
    channel: Channel,
}

impl std::fmt::Debug for JoinClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinClient").field("pod_uid", &self.pod_uid).finish_non_exhaustive()
    }
}

/// An open `Join` stream.
#[derive(Debug)]
pub struct JoinStream {
    /// The messages to the operator.
    pub requests: mpsc::Sender<JoinRequest>,
    /// The messages of the operator.
    pub responses: Streaming<JoinResponse>,
}

/// The stream of a node that has joined.
#[derive(Debug)]
pub struct Membership {
    /// The stream.
    pub stream: JoinStream,
    /// The operator's `Joined` message.
    pub joined: Joined,
}

impl Harness {
    /// The operator's CA, from the ConfigMap of the mesh.
    pub async fn membership_ca(&self, mesh: &PeatMesh) -> Result<String> {
        membership_ca(&self.client, mesh).await
    }

    /// A node with a new key in `pod`, which has the address `ip`.
    pub async fn node(&self, mesh: &PeatMesh, pod: &Pod, ip: std::net::IpAddr) -> Result<JoinClient> {
        let endpoint = membership_endpoint(&self.operator.membership_url, &self.membership_ca(mesh).await?)?;
        JoinClient::new(&endpoint, mesh, pod, ip, self.token(pod).await?)
    }

    /// Creates a pod of `mesh`, sets its IP, and joins.
    pub async fn join_new_pod(&self, name: &str, mesh: &PeatMesh) -> Result<(Pod, JoinClient, Membership)> {
        let (pod, ip) = self.create_member(name, &mesh.name_any()).await?;
        let node = self.node(mesh, &pod, ip).await?;
        let membership = node.join_with_retry().await?;
        Ok((pod, node, membership))
    }
}

/// Generates an Ed25519 key.
pub fn generate_key() -> Result<Ed25519KeyPair> {
    key_from(&random_seed()?)
}

fn random_seed() -> Result<[u8; 32]> {
    let mut seed = [0; 32];
    SystemRandom::new().fill(&mut seed).map_err(|_| anyhow::anyhow!("read random bytes"))?;
    Ok(seed)
}

fn key_from(seed: &[u8; 32]) -> Result<Ed25519KeyPair> {
    Ed25519KeyPair::from_seed_unchecked(seed).map_err(|error| anyhow::anyhow!("make a key: {error}"))
}

/// The operator's CA, from the ConfigMap of the mesh.
pub async fn membership_ca(client: &kube::Client, mesh: &PeatMesh) -> Result<String> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), &mesh.namespace().context("no namespace")?);
    let name = {
        // A mesh that was created again goes on under its first UID.
        let first = if mesh.spec.mesh_id.is_none() {
            mesh.status.as_ref().and_then(|status| status.mesh_id.clone())
        } else {
            None
        };
        names::mesh_config_map(&mesh.name_any(), &first.unwrap_or_else(|| uid(mesh)))
    };
    let found = wait_for(TIMEOUT, "the ConfigMap of the mesh", async || maps.get(&name).await).await?;
    found.data.and_then(|data| data.get(names::config_map::CA).cloned()).context("the ConfigMap has no ca.crt")
}

/// The flags that the webhook gives the node of `pod`, which has the address `ip`. Writes its token into `folder`.
pub async fn sidecar_flags(
    client: &kube::Client,
    membership_url: &str,
    (mesh, pod, ip): (&PeatMesh, &Pod, std::net::IpAddr),
    folder: &std::path::Path,
) -> Result<Vec<String>> {
    let namespace = pod.namespace().context("no namespace")?;
    let token = folder.join("token");
    let accounts = Api::namespaced(client.clone(), &namespace);
    std::fs::write(&token, request_token(&accounts, Some(pod), names::TOKEN_AUDIENCE).await?)?;
    let flags = [
        ("token-file", token.display().to_string()),
        ("mesh-listen", ip.to_string()),
        ("pod-ip", ip.to_string()),
        ("pod-name", pod.name_any()),
        ("pod-namespace", namespace),
        ("pod-uid", uid(pod)),
        ("mesh-uid", mesh.status.as_ref().and_then(|status| status.mesh_id.clone()).context("no mesh ID")?),
        ("mesh-name", format!("{}/{}", mesh.namespace().context("no namespace")?, mesh.name_any())),
        ("membership-url", membership_url.to_owned()),
        ("membership-ca", membership_ca(client, mesh).await?),
    ];
    // As `--flag=value`, because certificates begin with dashes.
    Ok(flags.map(|(flag, value)| format!("--{flag}={value}")).into())
}

/// The membership server at `url`. Connections send a PING as often as those of nodes.
pub fn membership_endpoint(url: &str, ca: &str) -> Result<Endpoint> {
    let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca));
    Ok(Endpoint::from_shared(url.to_owned())?.tls_config(tls)?.http2_keep_alive_interval(Duration::from_secs(10)))
}

impl JoinClient {
    /// A node with a new key and a connection of its own, in `pod`, which has the address `ip`.
    pub fn new(endpoint: &Endpoint, mesh: &PeatMesh, pod: &Pod, ip: std::net::IpAddr, token: String) -> Result<Self> {
        let seed = random_seed()?;
        Ok(Self {
            seed,
            key: key_from(&seed)?,
            mesh: mesh.spec.mesh_id.clone().unwrap_or_else(|| uid(mesh)),
            pod_uid: uid(pod),
            token,
            addresses: vec![std::net::SocketAddr::from((ip, names::port::MESH)).to_string()],
            channel: endpoint.connect_lazy(),
        })
    }

    /// Its public key.
    pub fn public_key(&self) -> Vec<u8> {
        self.key.public_key().as_ref().to_vec()
    }

    /// Its public key in hex, as in the status of PeatPeers.
    pub fn endpoint_id(&self) -> String {
        hex::encode(self.public_key())
    }

    /// Generates a new key, as after a reboot that emptied the memory volume.
    pub fn replace_key(&mut self) -> Result<()> {
        self.seed = random_seed()?;
        self.key = key_from(&self.seed)?;
        Ok(())
    }

    /// Uses the key of another node, as with a copied volume.
    pub fn copy_key(&mut self, other: &Self) -> Result<()> {
        self.seed = other.seed;
        self.key = key_from(&self.seed)?;
        Ok(())
    }

    /// The `Hello` message of this node.
    pub fn hello(&self) -> Hello {
        Hello {
            mesh_uid: self.mesh.clone(),
            token: self.token.clone(),
            pod_uid: self.pod_uid.clone(),
            endpoint_id: self.public_key(),
            node_version: "0.0.0-test".to_owned(),
            protocol_min: 1,
            protocol_max: 1,
        }
    }

    /// The `Proof` message for the nonce of a challenge.
    pub fn proof(&self, nonce: &[u8; 32]) -> Proof {
        let message = join_message(nonce, self.token.as_bytes(), &self.mesh, &self.pod_uid);
        Proof {
            signature: self.key.sign(&message).as_ref().to_vec(),
            addresses: self.addresses.clone(),
            relay_url: String::new(),
        }
    }

    /// Opens a stream without sending a message.
    pub async fn open(&self) -> Result<JoinStream, Status> {
        let (requests, receiver) = mpsc::channel(8);
        let mut client = MembershipClient::new(self.channel.clone());
        let responses = client.join(ReceiverStream::new(receiver)).await?.into_inner();
        Ok(JoinStream { requests, responses })
    }

    /// Opens a stream, sends `Hello`, and returns the nonce of the challenge.
    pub async fn request_challenge(&self) -> Result<(JoinStream, [u8; 32]), Status> {
        let mut stream = self.open().await?;
        stream.send(Request::Hello(self.hello())).await;
        match stream.receive().await? {
            Response::Challenge(challenge) => {
                let nonce =
                    challenge.nonce.try_into().map_err(|_| Status::internal("the nonce does not have 32 bytes"))?;
                Ok((stream, nonce))
            }
            other => Err(Status::internal(format!("expected a challenge, got {other:?}"))),
        }
    }

    /// Completes the handshake.
    pub async fn join(&self) -> Result<Membership, Status> {
        let (stream, nonce) = self.request_challenge().await?;
        stream.send(Request::Proof(self.proof(&nonce))).await;
        stream.receive_joined().await
    }

    /// Repeats the handshake while the operator returns UNAVAILABLE, because its caches may be stale.
    pub async fn join_with_retry(&self) -> Result<Membership> {
        wait_for(TIMEOUT, "the operator to accept the node", async || match self.join().await {
            Ok(membership) => Ok(Ok(membership)),
            Err(status) if status.code() == tonic::Code::Unavailable => Err(status.to_string()),
            Err(status) => Ok(Err(status)),
        })
        .await?
        .map_err(Into::into)
    }
}

impl JoinStream {
    /// Sends a message. If the operator has closed the stream, the next [`Self::receive`] returns its status.
    pub async fn send(&self, message: Request) {
        let _ = self.requests.send(JoinRequest { message: Some(message) }).await;
    }

    /// Receives the next message, or the status with which the operator closed the stream.
    pub async fn receive(&mut self) -> Result<Response, Status> {
        let received = tokio::time::timeout(TIMEOUT, self.responses.message()).await;
        let received = received.map_err(|_| Status::deadline_exceeded("no message from the operator"))??;
        received.and_then(|response| response.message).ok_or_else(|| Status::ok("the operator closed the stream"))
    }

    /// Receives the next message, which must be `Joined`.
    pub async fn receive_joined(mut self) -> Result<Membership, Status> {
        match self.receive().await? {
            Response::Joined(joined) => Ok(Membership { stream: self, joined }),
            other => Err(Status::internal(format!("expected joined, got {other:?}"))),
        }
    }

    /// Receives messages until `select` returns a value for one, at most for `timeout`.
    pub async fn receive_until<T>(
        &mut self,
        timeout: Duration,
        mut select: impl FnMut(&Response) -> Option<T>,
    ) -> Result<T> {
        let search = async {
            loop {
                if let Some(found) = select(&self.receive().await?) {
                    return Ok::<_, anyhow::Error>(found);
                }
            }
        };
        match tokio::time::timeout(timeout, search).await {
            Ok(found) => found,
            Err(_) => bail!("the operator did not send the expected message within {timeout:?}"),
        }
    }
}
