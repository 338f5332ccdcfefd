//! `peat-node radio-silence`, and what `status` says about the cost of paths.

use super::CommandError;
use super::output::Printer;
use crate::ClientArgs;
use peat_cli::output::size;
use peat_proto::sidecar::peat::node::v1::{Allowance, Connection, MeteredUse, SetRadioSilenceRequest};
use serde_json::json;

pub(super) async fn set_radio_silence(args: &ClientArgs, on: bool, seconds: Option<u64>) -> Result<(), CommandError> {
    if !on && seconds.is_some() {
        return Err(CommandError::Failed("--for: use it only with `on`".to_owned()));
    }
    let client = super::connect(args)?;
    let request = SetRadioSilenceRequest { on, for_secs: seconds.unwrap_or_default(), ..Default::default() };
    client.call(client.node.set_radio_silence_with_options(request, client.deadline())).await?;
    let text = match on {
        true => format!("the node keeps radio silence {}", silence_end(seconds.unwrap_or_default())),
        false => "the radio silence has ended".to_owned(),
    };
    Printer::new(args.output).line(&text, || json!({"radioSilence": on}))
}

/// `seconds`: 0 if it has no end.
pub(super) fn silence_end(seconds: u64) -> String {
    let minutes = seconds.div_ceil(60);
    match seconds {
        0 => "until `peat-node radio-silence off`".to_owned(),
        1..60 => format!("for {seconds} s"),
        60.. => format!("for {} h {} min", minutes / 60, minutes % 60),
    }
}

pub(super) fn usage(metered: &MeteredUse) -> String {
    let budget = if metered.budget_bytes == 0 { String::new() } else { format!(" of {}", size(metered.budget_bytes)) };
    let limit = limit(metered.allowance.as_known()).map(|limit| format!(": {limit}")).unwrap_or_default();
    format!("{}{budget} spent this month{limit}", size(metered.bytes))
}

/// Whether a budget keeps anything from crossing it.
pub(super) fn holds_back(connection: &Connection) -> bool {
    limit(connection.allowance.as_known()).is_some()
}

/// None for a free path.
pub(super) fn cost(connection: &Connection) -> Option<String> {
    match (connection.metered, limit(connection.allowance.as_known())) {
        (true, Some(limit)) => Some(format!("metered: {limit}")),
        (true, None) => Some("metered".to_owned()),
        (false, limit) => Some(format!("over the peer's budget: {}", limit?)),
    }
}

const fn limit(allowance: Option<Allowance>) -> Option<&'static str> {
    match allowance {
        Some(Allowance::ALLOWANCE_NO_BULK) => Some("files and bulk documents wait"),
        Some(Allowance::ALLOWANCE_URGENT_ONLY) => Some("only urgent documents and orders pass"),
        Some(Allowance::ALLOWANCE_UNSPECIFIED) | None => None,
    }
}
