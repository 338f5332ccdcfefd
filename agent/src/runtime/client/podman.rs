//! Podman's names for states and events, where they differ from those of Docker's API.

use bollard::errors::Error;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Podman's filter compares with its own names. Docker ignores those.
pub(super) fn add_event_names(events: &mut Vec<String>) {
    for (docker, podman) in [("die", "died"), ("destroy", "remove")] {
        if events.iter().any(|event| event == docker) {
            events.push(podman.to_owned());
        }
    }
}

/// Reads a list of containers, or an inspected one, that the client has failed to read.
pub(super) fn reread<T: DeserializeOwned>(error: Error) -> Result<T, Error> {
    let Error::JsonDataError { contents, .. } = &error else { return Err(error) };
    let mut answer: Value = serde_json::from_str(contents).unwrap_or_default();
    for container in answer.as_array_mut().into_iter().flatten() {
        translate(container.get_mut("State"));
    }
    translate(answer.pointer_mut("/State/Status"));
    if let Some(health) = answer.pointer_mut("/State/Health/Status").filter(|it| *it == "stopped" || *it == "reset") {
        *health = "none".into();
    }
    serde_json::from_value(answer).map_err(|_| error)
}

fn translate(state: Option<&mut Value>) {
    let Some(state) = state else { return };
    match state.as_str() {
        // It has ended, and is not cleaned up yet.
        Some("stopped") => *state = "exited".into(),
        Some("configured" | "initialized") => *state = "created".into(),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bollard::models::{ContainerInspectResponse, ContainerSummary};

    #[test]
    fn states_of_podman_are_those_of_docker() {
        let error = |text: &str| Error::JsonDataError { message: String::new(), contents: text.to_owned(), column: 0 };
        let listed: Vec<ContainerSummary> = reread(error(r#"[{"State":"initialized"},{"State":"running"}]"#)).unwrap();
        assert_eq!(Vec::from_iter(listed.iter().map(|it| it.state.unwrap().to_string())), ["created", "running"]);
        let inspected: ContainerInspectResponse = reread(error(r#"{"State":{"Status":"stopped"}}"#)).unwrap();
        assert_eq!(inspected.state.unwrap().status.unwrap().to_string(), "exited");
        assert!(reread::<Vec<ContainerSummary>>(error(r#"[{"State":"later"}]"#)).is_err());
    }
}
