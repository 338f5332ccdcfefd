//! API calls of a [`Node`], each in one line.

use super::{Client, Node};
use connectrpc::Protocol;
use connectrpc::client::{ClientConfig, Http2Connection, SharedHttp2Connection};
use peat_proto::sidecar::peat::node::v1::{NodeClient, PeersRequest, PeersResponse};
use peat_proto::sidecar::peat::sidecar::v1::{
    ConnectPeerRequest, DeleteDocumentRequest, GetDocumentRequest, ListDocumentsRequest, ListPeersRequest,
    PeatSidecarClient, PutDocumentRequest,
};

impl Node {
    pub fn client(&self) -> Client {
        let (connection, config) = self.connection();
        PeatSidecarClient::new(connection, config)
    }

    /// A client of `peat.node.v1`.
    pub fn node_client(&self) -> NodeClient<SharedHttp2Connection> {
        let (connection, config) = self.connection();
        NodeClient::new(connection, config)
    }

    fn connection(&self) -> (SharedHttp2Connection, ClientConfig) {
        let authority = http::Uri::from_static("http://localhost");
        // Otherwise a client that drops many streams closes its own connection: hyperium/h2#856.
        let builder = Http2Connection::builder().h2_settings(|h2| {
            h2.max_local_error_reset_streams(None::<usize>);
        });
        let connection = builder.lazy_unix(self.socket(), authority.clone());
        (connection.shared(1024), ClientConfig::new(authority).with_protocol(Protocol::Grpc))
    }

    pub async fn put(&self, collection: &str, doc_id: &str, json: &str) {
        put(&self.client(), collection, doc_id, json).await.unwrap();
    }

    pub async fn get(&self, collection: &str, doc_id: &str) -> Option<String> {
        let request = GetDocumentRequest { collection: collection.into(), doc_id: doc_id.into(), ..Default::default() };
        self.client().get_document(request).await.unwrap().into_owned().json_data
    }

    pub async fn delete(&self, collection: &str, doc_id: &str) {
        let request =
            DeleteDocumentRequest { collection: collection.into(), doc_id: doc_id.into(), ..Default::default() };
        self.client().delete_document(request).await.unwrap();
    }

    pub async fn list(&self, collection: &str) -> Vec<String> {
        let request = ListDocumentsRequest { collection: collection.into(), ..Default::default() };
        self.client().list_documents(request).await.unwrap().into_owned().doc_ids
    }

    pub async fn peers(&self) -> usize {
        self.client().list_peers(ListPeersRequest::default()).await.unwrap().into_owned().peers.len()
    }

    /// The answer of `Peers`.
    pub async fn mesh(&self) -> PeersResponse {
        self.node_client().peers(PeersRequest::default()).await.unwrap().into_owned()
    }

    pub async fn connect(&self, other: &Self) -> Result<(), connectrpc::ConnectError> {
        let request = ConnectPeerRequest {
            endpoint_id: other.id.clone(),
            addresses: vec![format!("127.0.0.1:{}", other.port)],
            ..Default::default()
        };
        self.client().connect_peer(request).await.map(drop)
    }
}

pub async fn put(client: &Client, collection: &str, doc_id: &str, json: &str) -> Result<(), connectrpc::ConnectError> {
    let request = PutDocumentRequest {
        collection: collection.into(),
        doc_id: doc_id.into(),
        json_data: json.into(),
        ..Default::default()
    };
    client.put_document(request).await.map(drop)
}
