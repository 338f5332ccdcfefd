//! How long a call may wait for other nodes.

use buffa_types::google::protobuf::Duration as ProtoDuration;
use connectrpc::ConnectError;
use std::time::Duration;

/// The longest wait of a call with `remaining` time: nine tenths of it, so that there is time for the response.
pub(super) fn max_wait(remaining: Duration) -> Duration {
    remaining * 9 / 10
}

/// The requested wait, at most [`max_wait`]. That is also the default.
///
/// # Errors
/// INVALID_ARGUMENT, with the name of `field`, if the wait is negative.
pub(super) fn parse_wait(
    field: &str,
    wait: Option<&ProtoDuration>,
    remaining: Duration,
) -> Result<Duration, ConnectError> {
    let max = max_wait(remaining);
    let Some(wait) = wait else { return Ok(max) };
    match (u64::try_from(wait.seconds), u64::try_from(wait.nanos)) {
        (Ok(seconds), Ok(nanos)) => {
            Ok(Duration::from_secs(seconds).saturating_add(Duration::from_nanos(nanos)).min(max))
        }
        _ => Err(ConnectError::invalid_argument(format!("{field} is negative"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(seconds: i64, nanos: i32) -> Result<Duration, ConnectError> {
        parse_wait("wait", Some(&ProtoDuration { seconds, nanos, ..Default::default() }), Duration::from_secs(10))
    }

    #[test]
    fn wait_leaves_time_for_the_response_and_is_not_negative() {
        assert_eq!(parse_wait("wait", None, Duration::from_secs(10)).unwrap(), Duration::from_secs(9));
        assert_eq!(parse(2, 500_000_000).unwrap(), Duration::from_millis(2_500));
        for (seconds, nanos) in [(10, 0), (i64::MAX, i32::MAX)] {
            assert_eq!(parse(seconds, nanos).unwrap(), Duration::from_secs(9));
        }
        for (seconds, nanos) in [(-1, 0), (0, -1)] {
            assert!(parse(seconds, nanos).unwrap_err().to_string().contains("wait is negative"));
        }
    }
}
