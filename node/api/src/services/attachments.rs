//! The four calls of attachments.

use crate::status::{IntoStatus, OrStatus as _};
use buffa::{EnumValue, MessageField};
use connectrpc::ConnectError;
use futures::stream::{self, Stream, TryStreamExt as _};
use peat_content::Priority;
use peat_node_service::attachments::{
    AttachmentError, FileRequest, NodeReport, Report, Request, Scope, Sender, Status,
};
use peat_proto::sidecar::peat::sidecar::v1::{self as proto, distribution_scope_spec::Scope as ProtoScope};
use std::collections::BTreeMap;

impl IntoStatus for AttachmentError {
    fn into_status(self) -> ConnectError {
        let text = self.to_string();
        match self {
            Self::Invalid(_) => ConnectError::invalid_argument(text),
            Self::Limit(_) | Self::Busy { .. } => ConnectError::resource_exhausted(text),
            Self::Scope(_) => ConnectError::failed_precondition(text),
            Self::Exists(_) => ConnectError::already_exists(text),
            Self::NotFound { .. } => ConnectError::not_found(text),
            Self::File(error) => error.into_status(),
        }
    }
}

pub(super) async fn send(
    sender: &Sender,
    request: proto::SendAttachmentsRequest,
) -> Result<proto::SendAttachmentsResponse, ConnectError> {
    let scope = match request.scope.into_option().and_then(|scope| scope.scope) {
        None => Scope::Unset,
        Some(ProtoScope::AllNodes(_)) => Scope::AllNodes,
        Some(ProtoScope::NodeList(list)) => Scope::Nodes(list.node_ids),
        Some(ProtoScope::Formation(_)) => Scope::Unsupported("formation"),
        Some(ProtoScope::Capable(_)) => Scope::Unsupported("capable"),
    };
    let priority = match request.priority.to_i32() {
        0 => None,
        number @ 1..=5 => Some(Priority::ALL[number as usize - 1]),
        number => {
            return Err(ConnectError::invalid_argument(format!(
                "priority {number} is not known: use a value from 0 to 5"
            )));
        }
    };
    let file = |file: proto::FileSpec| FileRequest {
        root: file.root_name,
        path: file.relative_path,
        size: file.size_bytes,
        sha256: Some(file.sha256),
        content_type: file.content_type.unwrap_or_default(),
        display_name: file.display_name.filter(|name| !name.is_empty()),
    };
    let bundle_id = request.bundle_id.filter(|id| !id.is_empty()).unwrap_or_else(|| uuid::Uuid::new_v4().to_string());
    let files = request.files.into_iter().map(file).collect();
    let bundle = sender.send(Request { bundle_id: bundle_id.clone(), files, scope, priority }).await.or_status()?;
    let handles = bundle.files.into_iter().zip(0..).map(|(file, file_index)| proto::AttachmentHandle {
        file_index,
        blob_token: file.sha256.to_string(),
        distribution_id: file.id,
        ..Default::default()
    });
    Ok(proto::SendAttachmentsResponse { bundle_id, handles: handles.collect(), ..Default::default() })
}

pub(super) async fn get(sender: &Sender, id: &str) -> Result<proto::GetAttachmentDistributionResponse, ConnectError> {
    let report = sender.report(id).await.or_status()?;
    Ok(proto::GetAttachmentDistributionResponse {
        status: status(report.status),
        bytes_transferred: report.bytes,
        bytes_total: report.size,
        per_node: report.nodes.iter().map(node).collect(),
        error: report.error,
        ..Default::default()
    })
}

/// A message for each distribution, those that have ended first. Then one for each change.
pub(super) async fn subscribe(
    sender: &Sender,
    bundle_id: String,
) -> impl Stream<Item = Result<proto::AttachmentProgress, ConnectError>> + use<> {
    let mut sent: BTreeMap<String, Report> = BTreeMap::new();
    let changes = sender.watch(bundle_id).await.map_err(IntoStatus::into_status).map_ok(move |mut reports| {
        reports.sort_by_key(|(_, report)| !report.status.is_final());
        let mut messages = Vec::new();
        for (file, report) in reports {
            let before = sent.insert(file.id.clone(), report.clone());
            if before.as_ref().is_some_and(|before| *before == report || before.status.is_final()) {
                continue;
            }
            let changed = before.and_then(|before| report.nodes.iter().find(|node| !before.nodes.contains(node)));
            messages.push(Ok(proto::AttachmentProgress {
                distribution_id: file.id,
                blob_token: file.sha256.to_string(),
                status: status(report.status),
                bytes_transferred: report.bytes,
                bytes_total: report.size,
                changed_node: changed.map(node).map_or_else(MessageField::none, MessageField::some),
                error: report.error,
                ..Default::default()
            }));
        }
        stream::iter(messages)
    });
    changes.try_flatten()
}

fn node(report: &NodeReport) -> proto::NodeTransferState {
    let node_id = report.node.clone();
    let bytes_transferred = report.bytes;
    proto::NodeTransferState { node_id, status: status(report.status), bytes_transferred, ..Default::default() }
}

fn status(status: Status) -> EnumValue<proto::DistributionStatus> {
    use proto::DistributionStatus as Proto;
    EnumValue::from(match status {
        Status::Pending => Proto::DISTRIBUTION_STATUS_PENDING,
        Status::InProgress => Proto::DISTRIBUTION_STATUS_IN_PROGRESS,
        Status::Completed => Proto::DISTRIBUTION_STATUS_COMPLETED,
        Status::Partial => Proto::DISTRIBUTION_STATUS_PARTIAL,
        Status::Failed => Proto::DISTRIBUTION_STATUS_FAILED,
        Status::Cancelled => Proto::DISTRIBUTION_STATUS_CANCELLED,
    })
}
