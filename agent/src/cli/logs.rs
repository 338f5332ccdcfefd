//! `peat-agent logs`.

use super::client::Agent;
use super::{CommandError, Format, LogsArgs, output};
use connectrpc::ErrorCode;
use peat_proto::agent::peat::agent::v1::{LogsRequest, LogsResponse};
use std::io::{self, Write};

pub(super) async fn print(args: LogsArgs) -> Result<(), CommandError> {
    let LogsArgs { id, follow, tail, since, api } = args;
    let agent = Agent::new(&api)?;
    if tail == Some(0) {
        output::warn("--tail 0 prints all lines. For new ones only, use --since 1s --follow");
    }
    let since = since.map_or(0, |since| output::now().saturating_sub_unsigned(since.as_secs()));
    let request = LogsRequest { id: id.clone(), follow, tail: tail.unwrap_or_default(), since, ..Default::default() };
    let parts = agent.call(agent.machine.logs(request)).await;
    let mut parts = parts.map_err(|error| match error {
        CommandError::Refused { code: ErrorCode::NotFound, .. } => CommandError::no_workload(&id),
        error => error,
    })?;
    while let Some(part) = parts.message().await.map_err(|error| agent.error(&error))? {
        let part = part.to_owned_message();
        match api.output {
            Format::Json => output::print(api.output, &part, |_| String::new())?,
            // As the workload wrote it, so that the streams can be redirected apart.
            Format::Text if part.is_stderr => write(&mut io::stderr().lock(), &part)?,
            Format::Text => write(&mut io::stdout().lock(), &part)?,
        }
    }
    Ok(())
}

/// Writes a part; each line of a compose project begins with its service.
fn write(out: &mut impl Write, part: &LogsResponse) -> io::Result<()> {
    if part.service.is_empty() {
        out.write_all(&part.data)?;
    } else {
        for line in part.data.split_inclusive(|byte| *byte == b'\n') {
            write!(out, "{} | ", part.service)?;
            out.write_all(line)?;
        }
    }
    out.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_a_project_begin_with_their_service() {
        let text = |service: &str| {
            let part =
                LogsResponse { data: b"one\ntw\xff\n".to_vec(), service: service.to_owned(), ..Default::default() };
            let mut out = Vec::new();
            write(&mut out, &part).unwrap();
            out
        };
        assert_eq!(text(""), b"one\ntw\xff\n");
        assert_eq!(text("web"), b"web | one\nweb | tw\xff\n");
    }
}
