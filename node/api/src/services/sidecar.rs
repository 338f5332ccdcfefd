//! `peat.sidecar.v1.PeatSidecar`.

use super::documents::parse_collection;
use super::{Services, attachments, collection_config, peers, unpaged, watch};
use crate::status::OrStatus as _;
use connectrpc::{RequestContext, Response, ServiceRequest, ServiceResult, ServiceStream};
use peat_proto::sidecar::peat::sidecar::v1::{self as proto, PeatSidecar};

type Request<'a, T> = ServiceRequest<'a, T>;

#[allow(refining_impl_trait)] // Concrete response types are easier to read.
impl PeatSidecar for Services {
    async fn get_status(
        &self,
        _: RequestContext,
        _: Request<'_, proto::GetStatusRequest>,
    ) -> ServiceResult<proto::GetStatusResponse> {
        Response::ok(peers::status(&self.handle, &self.about))
    }

    async fn connect_peer(
        &self,
        _: RequestContext,
        request: Request<'_, proto::ConnectPeerRequest>,
    ) -> ServiceResult<proto::ConnectPeerResponse> {
        let proto::ConnectPeerRequest { endpoint_id, addresses, relay_url, .. } = request.to_owned_message();
        peers::connect(&self.handle, &endpoint_id, &addresses, &relay_url).await?;
        Response::ok(proto::ConnectPeerResponse::default())
    }

    async fn disconnect_peer(
        &self,
        _: RequestContext,
        request: Request<'_, proto::DisconnectPeerRequest>,
    ) -> ServiceResult<proto::DisconnectPeerResponse> {
        peers::disconnect(&self.handle, request.endpoint_id).await?;
        Response::ok(proto::DisconnectPeerResponse::default())
    }

    async fn list_peers(
        &self,
        _: RequestContext,
        _: Request<'_, proto::ListPeersRequest>,
    ) -> ServiceResult<proto::ListPeersResponse> {
        Response::ok(proto::ListPeersResponse { peers: peers::connected(&self.handle), ..Default::default() })
    }

    async fn put_document(
        &self,
        _: RequestContext,
        request: Request<'_, proto::PutDocumentRequest>,
    ) -> ServiceResult<proto::PutDocumentResponse> {
        self.documents.put(request.collection, request.doc_id, request.json_data).await?;
        Response::ok(proto::PutDocumentResponse::default())
    }

    async fn get_document(
        &self,
        _: RequestContext,
        request: Request<'_, proto::GetDocumentRequest>,
    ) -> ServiceResult<proto::GetDocumentResponse> {
        let json_data = self.documents.get(request.collection, request.doc_id).await?;
        Response::ok(proto::GetDocumentResponse { json_data, ..Default::default() })
    }

    async fn delete_document(
        &self,
        _: RequestContext,
        request: Request<'_, proto::DeleteDocumentRequest>,
    ) -> ServiceResult<proto::DeleteDocumentResponse> {
        self.documents.delete(request.collection, request.doc_id).await?;
        Response::ok(proto::DeleteDocumentResponse::default())
    }

    async fn list_documents(
        &self,
        _: RequestContext,
        request: Request<'_, proto::ListDocumentsRequest>,
    ) -> ServiceResult<proto::ListDocumentsResponse> {
        let partial = self.handle.is_partial(&parse_collection(request.collection)?, "").await.or_status()?;
        let doc_ids = unpaged::ids(&self.documents, request.collection).await?;
        Response::ok(proto::ListDocumentsResponse { doc_ids, partial, ..Default::default() })
    }

    async fn put_platform(
        &self,
        _: RequestContext,
        request: Request<'_, proto::PutPlatformRequest>,
    ) -> ServiceResult<proto::PutPlatformResponse> {
        self.documents.put_record(request.to_owned_message().platform.into_option()).await?;
        Response::ok(proto::PutPlatformResponse::default())
    }

    async fn get_platforms(
        &self,
        _: RequestContext,
        _: Request<'_, proto::GetPlatformsRequest>,
    ) -> ServiceResult<proto::GetPlatformsResponse> {
        let (platforms, partial) = unpaged::records(&self.documents).await?;
        Response::ok(proto::GetPlatformsResponse { platforms, partial, ..Default::default() })
    }

    async fn put_node(
        &self,
        _: RequestContext,
        request: Request<'_, proto::PutNodeRequest>,
    ) -> ServiceResult<proto::PutNodeResponse> {
        self.documents.put_record(request.to_owned_message().node.into_option()).await?;
        Response::ok(proto::PutNodeResponse::default())
    }

    async fn get_nodes(
        &self,
        _: RequestContext,
        _: Request<'_, proto::GetNodesRequest>,
    ) -> ServiceResult<proto::GetNodesResponse> {
        let (nodes, partial) = unpaged::records(&self.documents).await?;
        Response::ok(proto::GetNodesResponse { nodes, partial, ..Default::default() })
    }

    async fn put_cell(
        &self,
        _: RequestContext,
        request: Request<'_, proto::PutCellRequest>,
    ) -> ServiceResult<proto::PutCellResponse> {
        self.documents.put_record(request.to_owned_message().cell.into_option()).await?;
        Response::ok(proto::PutCellResponse::default())
    }

    async fn get_cells(
        &self,
        _: RequestContext,
        _: Request<'_, proto::GetCellsRequest>,
    ) -> ServiceResult<proto::GetCellsResponse> {
        let (cells, partial) = unpaged::records(&self.documents).await?;
        Response::ok(proto::GetCellsResponse { cells, partial, ..Default::default() })
    }

    async fn put_track(
        &self,
        _: RequestContext,
        request: Request<'_, proto::PutTrackRequest>,
    ) -> ServiceResult<proto::PutTrackResponse> {
        self.documents.put_record(request.to_owned_message().track.into_option()).await?;
        Response::ok(proto::PutTrackResponse::default())
    }

    async fn get_tracks(
        &self,
        _: RequestContext,
        _: Request<'_, proto::GetTracksRequest>,
    ) -> ServiceResult<proto::GetTracksResponse> {
        let (tracks, partial) = unpaged::records(&self.documents).await?;
        Response::ok(proto::GetTracksResponse { tracks, partial, ..Default::default() })
    }

    async fn put_command(
        &self,
        _: RequestContext,
        request: Request<'_, proto::PutCommandRequest>,
    ) -> ServiceResult<proto::PutCommandResponse> {
        self.documents.put_record(request.to_owned_message().command.into_option()).await?;
        Response::ok(proto::PutCommandResponse::default())
    }

    async fn get_commands(
        &self,
        _: RequestContext,
        _: Request<'_, proto::GetCommandsRequest>,
    ) -> ServiceResult<proto::GetCommandsResponse> {
        let (commands, partial) = unpaged::records(&self.documents).await?;
        Response::ok(proto::GetCommandsResponse { commands, partial, ..Default::default() })
    }

    async fn subscribe(
        &self,
        _: RequestContext,
        request: Request<'_, proto::SubscribeRequest>,
    ) -> ServiceResult<ServiceStream<proto::DocumentChange>> {
        let events = watch::subscribe(&self.documents, &request.to_owned_message()).await?;
        Ok(Response::stream(self.until_shutdown(events)))
    }

    async fn start_sync(
        &self,
        _: RequestContext,
        _: Request<'_, proto::StartSyncRequest>,
    ) -> ServiceResult<proto::StartSyncResponse> {
        self.handle.set_sync(true).await.or_status()?;
        Response::ok(proto::StartSyncResponse::default())
    }

    async fn stop_sync(
        &self,
        _: RequestContext,
        _: Request<'_, proto::StopSyncRequest>,
    ) -> ServiceResult<proto::StopSyncResponse> {
        self.handle.set_sync(false).await.or_status()?;
        Response::ok(proto::StopSyncResponse::default())
    }

    async fn get_sync_stats(
        &self,
        _: RequestContext,
        _: Request<'_, proto::GetSyncStatsRequest>,
    ) -> ServiceResult<proto::GetSyncStatsResponse> {
        Response::ok(peers::sync_stats(&self.handle))
    }

    async fn set_collection_config(
        &self,
        _: RequestContext,
        request: Request<'_, proto::SetCollectionConfigRequest>,
    ) -> ServiceResult<proto::SetCollectionConfigResponse> {
        Response::ok(collection_config::set(&self.documents, request.to_owned_message()).await?)
    }

    async fn get_collection_config(
        &self,
        _: RequestContext,
        request: Request<'_, proto::GetCollectionConfigRequest>,
    ) -> ServiceResult<proto::GetCollectionConfigResponse> {
        Response::ok(collection_config::get(&self.documents, request.collection, request.try_expiry_secs).await?)
    }

    async fn list_collection_configs(
        &self,
        _: RequestContext,
        _: Request<'_, proto::ListCollectionConfigsRequest>,
    ) -> ServiceResult<proto::ListCollectionConfigsResponse> {
        Response::ok(collection_config::list(&self.documents).await?)
    }

    async fn send_attachments(
        &self,
        _: RequestContext,
        request: Request<'_, proto::SendAttachmentsRequest>,
    ) -> ServiceResult<proto::SendAttachmentsResponse> {
        Response::ok(attachments::send(self.sender().await?, request.to_owned_message()).await?)
    }

    async fn get_attachment_distribution(
        &self,
        _: RequestContext,
        request: Request<'_, proto::GetAttachmentDistributionRequest>,
    ) -> ServiceResult<proto::GetAttachmentDistributionResponse> {
        Response::ok(attachments::get(self.sender().await?, request.distribution_id).await?)
    }

    async fn cancel_attachment_distribution(
        &self,
        _: RequestContext,
        request: Request<'_, proto::CancelAttachmentDistributionRequest>,
    ) -> ServiceResult<proto::CancelAttachmentDistributionResponse> {
        let was_cancelled = self.sender().await?.cancel(request.distribution_id.to_owned()).await.or_status()?;
        Response::ok(proto::CancelAttachmentDistributionResponse { was_cancelled, ..Default::default() })
    }

    async fn subscribe_attachment_bundle(
        &self,
        _: RequestContext,
        request: Request<'_, proto::SubscribeAttachmentBundleRequest>,
    ) -> ServiceResult<ServiceStream<proto::AttachmentProgress>> {
        let progress = attachments::subscribe(self.sender().await?, request.bundle_id.to_owned()).await;
        Ok(Response::stream(self.until_shutdown(progress)))
    }
}
