//! The gRPC service.

use peat_proto::membership::JoinRequest;
use peat_proto::membership::membership_server::{Membership, MembershipServer};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::TaskTracker;
use tonic::{Request, Response, Status, Streaming};

use super::context::Context;
use super::handshake::join;
use super::stream::{Outgoing, Stream};
use crate::error::ErrorChain;

/// Maximum size of a message from a node. The longest are the notice of a hub, and the report of a gateway.
const MAX_REQUEST_BYTES: usize = peat_federation::MAX_ANSWER_BYTES;

/// The gRPC service `peat.membership.v1.Membership`.
#[derive(Debug)]
pub struct MembershipService {
    context: Context,
    tasks: TaskTracker,
}

impl MembershipService {
    /// Returns an axum router with the service. Each stream runs in its own task.
    pub fn router(context: Context, tasks: TaskTracker) -> axum::Router {
        let service = MembershipServer::new(Self { context, tasks }).max_decoding_message_size(MAX_REQUEST_BYTES);
        tonic::service::Routes::new(service).into_axum_router()
    }
}

#[tonic::async_trait]
impl Membership for MembershipService {
    type JoinStream = ReceiverStream<Outgoing>;

    async fn join(&self, request: Request<Streaming<JoinRequest>>) -> Result<Response<Self::JoinStream>, Status> {
        let (stream, outgoing) = Stream::new(request.into_inner());
        self.tasks.spawn(serve(self.context.clone(), stream));
        Ok(Response::new(ReceiverStream::new(outgoing)))
    }
}

async fn serve(context: Context, mut stream: Stream) {
    let start = Instant::now();
    // Boxed, so that its memory is freed while the session runs.
    let result = match Box::pin(join(&context, &mut stream)).await {
        Ok(session) => {
            context.metrics.join("joined", start.elapsed());
            session.serve(&mut stream).await
        }
        Err(error) => {
            context.metrics.join(error.category(), start.elapsed());
            tracing::info!(reason = error.category(), error = %ErrorChain(&error), "rejected a node");
            Err(error)
        }
    };
    if let Err(error) = result {
        stream.outbound.close(error);
    }
}
