//! `peat.node.v1.Node`.

use super::deadline::parse_wait;
use super::write::ConcernRequest;
use super::{Items, Services, aggregate, list, peers, read, unsent, watch, write};
use crate::memory::RequestMemory;
use crate::status::OrStatus as _;
use connectrpc::{RequestContext, Response, ServiceRequest, ServiceResult, ServiceStream};
use futures::stream::StreamExt as _;
use peat_node_service::changes::CollectionFilter;
use peat_proto::sidecar::peat::node::v1::{self as proto, Node};

/// The memory of a backup: a large row, its history, and a piece.
const BACKUP_BYTES: usize = 5 << 20;

type Request<'a, T> = ServiceRequest<'a, T>;

#[allow(refining_impl_trait)] // Concrete response types are easier to read.
impl Node for Services {
    async fn write(
        &self,
        call: RequestContext,
        request: Request<'_, proto::WriteRequest>,
    ) -> ServiceResult<proto::WriteResponse> {
        let proto::WriteRequest { edits, concern, atomic, .. } = request.to_owned_message();
        let concern = concern.into_option().map(|concern| ConcernRequest::parse(&concern, &call)).transpose()?;
        let results = write::write(&self.documents, edits, atomic, concern.as_ref()).await?;
        Response::ok(proto::WriteResponse { results, ..Default::default() })
    }

    async fn read(
        &self,
        _: RequestContext,
        request: Request<'_, proto::ReadRequest>,
    ) -> ServiceResult<proto::ReadResponse> {
        let results = read::read(&self.documents, request.to_owned_message()).await?;
        Response::ok(proto::ReadResponse { results, ..Default::default() })
    }

    async fn watch(
        &self,
        _: RequestContext,
        request: Request<'_, proto::WatchRequest>,
    ) -> ServiceResult<ServiceStream<proto::WatchEvent>> {
        let events = watch::watch(&self.documents, &request.to_owned_message()).await?;
        Ok(Response::stream(self.until_shutdown(events)))
    }

    async fn list(
        &self,
        _: RequestContext,
        request: Request<'_, proto::ListRequest>,
    ) -> ServiceResult<proto::ListResponse> {
        Response::ok(list::list(&self.documents, &request.to_owned_message()).await?)
    }

    async fn aggregate(
        &self,
        _: RequestContext,
        request: Request<'_, proto::AggregateRequest>,
    ) -> ServiceResult<proto::AggregateResponse> {
        Response::ok(aggregate::aggregate(&self.documents, &request.to_owned_message()).await?)
    }

    async fn list_unsent(
        &self,
        _: RequestContext,
        request: Request<'_, proto::ListUnsentRequest>,
    ) -> ServiceResult<proto::ListUnsentResponse> {
        Response::ok(unsent::list(&self.documents, &request.to_owned_message()).await?)
    }

    async fn list_refused(
        &self,
        _: RequestContext,
        request: Request<'_, proto::ListRefusedRequest>,
    ) -> ServiceResult<proto::ListRefusedResponse> {
        Response::ok(unsent::list_refused(&self.documents, &request.to_owned_message()).await?)
    }

    async fn discard_refused(
        &self,
        _: RequestContext,
        request: Request<'_, proto::DiscardRefusedRequest>,
    ) -> ServiceResult<proto::DiscardRefusedResponse> {
        Response::ok(unsent::discard_refused(&self.documents, &request.to_owned_message()).await?)
    }

    async fn digest(
        &self,
        _: RequestContext,
        request: Request<'_, proto::DigestRequest>,
    ) -> ServiceResult<proto::DigestResponse> {
        Response::ok(read::digest(&self.documents, request.collection).await?)
    }

    async fn peers(
        &self,
        _: RequestContext,
        _: Request<'_, proto::PeersRequest>,
    ) -> ServiceResult<proto::PeersResponse> {
        self.handle.refresh_view().await;
        Response::ok(peers::details(&self.handle))
    }

    async fn await_first_sync(
        &self,
        call: RequestContext,
        request: Request<'_, proto::AwaitFirstSyncRequest>,
    ) -> ServiceResult<proto::AwaitFirstSyncResponse> {
        let remaining = call.time_remaining().unwrap_or_default();
        let wait = parse_wait("wait", request.to_owned_message().wait.as_option(), remaining)?;
        let state = peers::to_first_sync(self.handle.await_first_sync(wait).await.or_status()?).into();
        let partial =
            !self.handle.hold().is_all() || self.handle.lacks_any(&CollectionFilter::All).await.or_status()?;
        Response::ok(proto::AwaitFirstSyncResponse { state, partial, ..Default::default() })
    }

    async fn drain(
        &self,
        call: RequestContext,
        request: Request<'_, proto::DrainRequest>,
    ) -> ServiceResult<proto::DrainResponse> {
        let remaining = call.time_remaining().unwrap_or_default();
        let wait = parse_wait("wait", request.to_owned_message().wait.as_option(), remaining)?;
        self.handle.drain(wait).await.or_status()?;
        Response::ok(proto::DrainResponse::default())
    }

    async fn set_log_level(
        &self,
        _: RequestContext,
        request: Request<'_, proto::SetLogLevelRequest>,
    ) -> ServiceResult<proto::SetLogLevelResponse> {
        let previous = peat_node_telemetry::set_log_filter(request.level).or_status()?;
        Response::ok(proto::SetLogLevelResponse { previous, ..Default::default() })
    }

    async fn set_radio_silence(
        &self,
        _: RequestContext,
        request: Request<'_, proto::SetRadioSilenceRequest>,
    ) -> ServiceResult<proto::SetRadioSilenceResponse> {
        peers::set_radio_silence(&self.handle, request.on, request.for_secs).await?;
        Response::ok(proto::SetRadioSilenceResponse::default())
    }

    async fn get_site_bundle(
        &self,
        _: RequestContext,
        request: Request<'_, proto::GetSiteBundleRequest>,
    ) -> ServiceResult<proto::GetSiteBundleResponse> {
        let files = self.handle.site_bundle(request.site.to_owned()).await.or_status()?;
        let files =
            files.ok_or_else(|| connectrpc::ConnectError::unavailable("the site is not connected to this node"))?;
        let files = files.into_iter().map(|(name, text)| proto::BundleFile { name, text, ..Default::default() });
        Response::ok(proto::GetSiteBundleResponse { files: files.collect(), ..Default::default() })
    }

    async fn backup(
        &self,
        call: RequestContext,
        _: Request<'_, proto::BackupRequest>,
    ) -> ServiceResult<ServiceStream<proto::BackupPiece>> {
        let buffers = RequestMemory::of(call.extensions()).reserve_transfer(BACKUP_BYTES).await.or_status()?;
        let pieces = self.handle.backup().await.or_status()?;
        let pieces = pieces.map(move |piece| {
            let _buffers = &buffers;
            Ok(proto::BackupPiece { data: piece.or_status()?, ..Default::default() })
        });
        let pieces: Items<_> = self.until_shutdown(pieces);
        Ok(Response::stream(pieces))
    }
}
