//! The flags of the API: its listeners, which callers must authenticate there, and its limits.

use peat_names::{flags, port};
use peat_node_api::{AccessConfig, ApiConfig, AuthRule, Listen};
use peat_node_cli::ApiFlags;
use peat_node_cli::value::{ConfigError, boolean, choice, given, invalid, list, number, path, seconds, tls_files};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use url::{Position, Url};

/// The form of an origin.
const ORIGIN: &str = "SCHEME://HOST[:PORT], such as https://app.example";

pub(super) fn parse(
    flags: &ApiFlags,
    document_limit: usize,
    warnings: &mut Vec<String>,
) -> Result<ApiConfig, ConfigError> {
    let listen = listeners(&flags.listen)?;
    let access = access(flags, &listen)?;
    warnings.extend(access_warnings(&access, &listen));
    let default_timeout = seconds(flags::RPC_DEFAULT_TIMEOUT, &flags.rpc_default_timeout_secs)?;
    let max_timeout = seconds(flags::RPC_MAX_TIMEOUT, &flags.rpc_max_timeout_secs)?;
    if default_timeout > max_timeout {
        let default = default_timeout.as_secs();
        let max = max_timeout.as_secs();
        let reason = format!("`{default}` is longer than --rpc-max-timeout-secs ({max}): lower it, or raise that flag");
        return Err(invalid("rpc-default-timeout-secs", reason));
    }
    let accepts_pushes = boolean("registry-push", &flags.registry_push, false)?;
    let has_registry = boolean("registry", &flags.registry, accepts_pushes)?;
    if accepts_pushes && !has_registry {
        return Err(invalid("registry-push", "needs --registry"));
    }
    if has_registry && is_exposed(&access, &listen) {
        return Err(invalid("registry", "would be open to the network: listen on loopback, or set --api-token-file"));
    }
    Ok(ApiConfig {
        surface: peat_node_api::Surface::All,
        has_registry,
        accepts_pushes,
        socket_mode: socket_mode(&flags.socket_mode)?,
        is_exposed: is_exposed(&access, &listen),
        listen,
        access,
        cors_origins: list(&flags.api_cors_origin).map(cors_origin).collect::<Result<_, _>>()?,
        document_limit,
        default_timeout,
        max_timeout,
        header_read_timeout: seconds(flags::HEADER_READ_TIMEOUT, &flags.http_header_read_timeout_secs)?,
        max_idle: seconds(flags::MAX_CONNECTION_IDLE, &flags.http_max_connection_idle_secs)?,
        max_connections: number(flags::MAX_CONNECTIONS, &flags.http_max_connections)?,
        keepalive_interval: seconds(flags::KEEPALIVE_INTERVAL, &flags.http2_keepalive_interval_secs)?,
        keepalive_timeout: seconds(flags::KEEPALIVE_TIMEOUT, &flags.http2_keepalive_timeout_secs)?,
        max_streams: number(flags::MAX_CONCURRENT_STREAMS, &flags.http2_max_concurrent_streams)?,
    })
}

fn listener(text: &str) -> Result<Listen, ConfigError> {
    let error = || {
        invalid("listen", format!("`{text}` is neither tcp://IP:PORT, such as tcp://127.0.0.1:50051, nor unix:///PATH"))
    };
    match text.strip_prefix("unix://") {
        Some(path) if Path::new(path).is_absolute() => Ok(Listen::Unix(path.into())),
        Some(_) => Err(error()),
        None => text.strip_prefix("tcp://").unwrap_or(text).parse().map(Listen::Tcp).map_err(|_| error()),
    }
}

/// The listeners of `--listen`, each once.
fn listeners(texts: &[String]) -> Result<Vec<Listen>, ConfigError> {
    let mut listeners = Vec::new();
    for text in list(texts) {
        let listener = listener(text)?;
        if !listeners.contains(&listener) {
            listeners.push(listener);
        }
    }
    if listeners.is_empty() {
        listeners.push(Listen::Tcp(SocketAddr::from((Ipv4Addr::LOCALHOST, port::API))));
    }
    Ok(listeners)
}

fn socket_mode(text: &Option<String>) -> Result<u32, ConfigError> {
    let Some(text) = given(text) else { return Ok(0o600) };
    // YAML tools write 0640 again as 416, which must not become 0416. Every usual mode without the zero is above 511.
    if let Some(decimal) = text.parse::<u32>().ok().filter(|mode| (1..=0o777).contains(mode) && !text.starts_with('0'))
    {
        let reason = format!(
            "`{text}` may be what a YAML tool makes of 0{decimal:03o}: write the mode with its zero, in quotes"
        );
        return Err(invalid("socket-mode", reason));
    }
    let digits = text.strip_prefix("0o").unwrap_or(text);
    let mode = u32::from_str_radix(digits, 8).ok().filter(|mode| *mode <= 0o777);
    mode.ok_or_else(|| invalid("socket-mode", format!("`{text}` is not an octal mode up to 0777, such as 0660")))
}

/// Parses an origin of `--api-cors-origin` into the form that browsers send.
fn cors_origin(text: &str) -> Result<String, ConfigError> {
    let url = match Url::parse(text) {
        _ if text == "*" => return Ok(text.to_owned()),
        Ok(url) if url.host_str().is_some_and(|host| !host.is_empty() && !host.contains('*')) => url,
        Ok(_) | Err(_) => return Err(invalid("api-cors-origin", format!("`{text}` is neither `*` nor {ORIGIN}"))),
    };
    let origin = &url[..Position::AfterPort];
    if url[Position::AfterPort..].trim_matches('/').is_empty() && !origin.contains('@') {
        Ok(origin.to_owned())
    } else {
        Err(invalid("api-cors-origin", format!("`{text}` has more than {ORIGIN}")))
    }
}

fn access(flags: &ApiFlags, listen: &[Listen]) -> Result<AccessConfig, ConfigError> {
    let rule = choice(flags::API_AUTH, &flags.api_auth, [AuthRule::Open, AuthRule::Required, AuthRule::All])?;
    let tls = tls_files(
        ["api-tls-cert", "api-tls-key", "api-tls-client-ca"],
        [&flags.api_tls_cert, &flags.api_tls_key, &flags.api_tls_client_ca],
    )?;
    let access = AccessConfig { rule, tls, token_file: path(&flags.api_token_file) };
    if rule != AuthRule::Open {
        listen.iter().filter(|listen| access.applies_to(listen)).try_for_each(|listen| check(&access, listen))?;
    }
    Ok(access)
}

/// Checks that callers of a listener can authenticate, and that nobody can read their tokens on the way.
fn check(access: &AccessConfig, listen: &Listen) -> Result<(), ConfigError> {
    let reason = match listen {
        Listen::Unix(_) if access.token_file.is_none() => "callers on a socket need --api-token-file",
        Listen::Tcp(_) if !can_authenticate(access) => {
            "callers need --api-token-file or --api-tls-client-ca to authenticate"
        }
        Listen::Tcp(_) if access.tls.is_none() && !listen.is_local() => {
            "tokens from beyond loopback need --api-tls-cert and --api-tls-key"
        }
        Listen::Unix(_) | Listen::Tcp(_) => return Ok(()),
    };
    let rule = if access.rule == AuthRule::All { "all" } else { "required" };
    Err(invalid("api-auth", format!("`{rule}` and --listen {listen}: {reason}")))
}

fn can_authenticate(access: &AccessConfig) -> bool {
    access.token_file.is_some() || access.tls.as_ref().is_some_and(|tls| tls.ca.is_some())
}

/// Whether callers from beyond loopback may call without authentication.
fn is_exposed(access: &AccessConfig, listen: &[Listen]) -> bool {
    !can_authenticate(access) && listen.iter().any(|listen| !listen.is_local())
}

fn access_warnings(access: &AccessConfig, listen: &[Listen]) -> Vec<String> {
    let mut warnings = Vec::new();
    if is_exposed(access, listen) {
        let missing = if access.tls.is_some() { "authentication" } else { "TLS or authentication" };
        warnings.push(format!(
            "the API listens beyond loopback without {missing}: everybody who reaches it can read and write all \
                 documents"
        ));
    } else if access.tls.is_none() && listen.iter().any(|listen| !listen.is_local()) {
        let text = "the API listens beyond loopback without TLS: others on the network can read tokens and documents";
        warnings.push(text.to_owned());
    }
    let has_files = access.tls.is_some() || access.token_file.is_some();
    if has_files && !listen.iter().any(|listen| access.applies_to(listen)) {
        let text = "--api-tls-cert and --api-token-file have no effect: every listener is on loopback or a socket \
                        (`--api-auth all` applies them there too)";
        warnings.push(text.to_owned());
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::super::tests::{read, refusal};

    /// Flags for the named files, and a listener.
    fn args<'a>(rule: &'a str, files: &[&'a str], listen: &'a str) -> Vec<&'a str> {
        let mut args = vec!["--api-auth", rule, "--listen", listen];
        for file in files {
            let flag = match *file {
                "cert" => "--api-tls-cert",
                "key" => "--api-tls-key",
                "ca" => "--api-tls-client-ca",
                _ => "--api-token-file",
            };
            args.extend([flag, *file]);
        }
        args
    }

    const TLS: [&str; 2] = ["cert", "key"];
    const MUTUAL_TLS: [&str; 3] = ["cert", "key", "ca"];
    const TOKENS_OVER_TLS: [&str; 3] = ["cert", "key", "tokens"];
    const BEYOND_LOOPBACK: &str = "0.0.0.0:1";
    const LOOPBACK: &str = "[::1]:1";
    const SOCKET: &str = "unix:///run/peat.sock";

    #[test]
    fn listeners_are_tcp_or_unix() {
        let api = read(&["--listen", "tcp://0.0.0.0:1,unix:///run/peat/peat.sock,[::1]:2,[::1]:2"]).unwrap().api;
        let listen: Vec<String> = api.listen.iter().map(ToString::to_string).collect();
        assert_eq!(listen, ["tcp://0.0.0.0:1", "unix:///run/peat/peat.sock", "tcp://[::1]:2"]);
        assert!(api.is_exposed);
    }

    #[test]
    fn origins_have_the_form_that_browsers_send() {
        let origins = "https://App.example:443/, http://localhost:3000,capacitor://localhost,http://[::1]:80,*";
        let api = read(&["--api-cors-origin", origins, "--api-cors-origin", "https://b\u{fc}ro.example"]).unwrap().api;
        let sent = ["https://app.example", "http://localhost:3000", "capacitor://localhost", "http://[::1]", "*"];
        assert_eq!(api.cors_origins, [&sent[..], &["https://xn--bro-hoa.example"]].concat());
        for wrong in [
            "app.example",
            "localhost:3000",
            "null",
            "https://",
            "https://*.example",
            "https://app.example/page",
            "https://app.example?a",
            "https://app.example#a",
            "https://me@app.example",
        ] {
            let text = refusal(&["--api-cors-origin", wrong]);
            assert!(
                text.starts_with(&format!("--api-cors-origin: `{wrong}`")) && text.contains("https://app"),
                "{text}"
            );
        }
    }

    #[test]
    fn auth_rule_is_refused_if_callers_cannot_authenticate() {
        for (rule, files, listen, word) in [
            ("required", &[][..], BEYOND_LOOPBACK, "--api-token-file"),
            ("required", &TLS, BEYOND_LOOPBACK, "--api-tls-client-ca"),
            ("required", &["tokens"], BEYOND_LOOPBACK, "--api-tls-cert"),
            ("all", &[], LOOPBACK, "--api-token-file"),
            ("all", &["tokens"], BEYOND_LOOPBACK, "--api-tls-cert"),
            ("all", &MUTUAL_TLS, SOCKET, "socket"),
            ("some", &[], LOOPBACK, "`some`"),
        ] {
            let text = refusal(&args(rule, files, listen));
            assert!(text.starts_with("--api-auth: ") && text.contains(word), "{rule} {files:?} {listen}: {text}");
        }
        for (rule, files, listen) in [
            ("required", &[][..], LOOPBACK),
            ("required", &[], SOCKET),
            ("required", &MUTUAL_TLS, BEYOND_LOOPBACK),
            ("required", &TOKENS_OVER_TLS, BEYOND_LOOPBACK),
            ("all", &["tokens"], SOCKET),
            ("all", &["tokens"], LOOPBACK),
            ("all", &MUTUAL_TLS, LOOPBACK),
        ] {
            assert!(read(&args(rule, files, listen)).is_ok(), "{rule} {files:?} {listen}");
        }
    }

    #[test]
    fn incomplete_tls_files_are_refused() {
        for (files, start) in
            [(&["cert"][..], "--api-tls-key: "), (&["key"], "--api-tls-cert: "), (&["ca"], "--api-tls-client-ca: ")]
        {
            let text = refusal(&args("open", files, LOOPBACK));
            assert!(text.starts_with(start), "{text}");
        }
    }

    #[test]
    fn exposed_listeners_and_unused_files_cause_warnings() {
        let warnings = |files: &[&str], listen: &str| {
            // Without a mesh key there would be another warning.
            let args = [args("open", files, listen), vec!["--allow-empty-key"]].concat();
            read(&args).unwrap().warnings
        };
        for (files, listen, word) in [
            (&[][..], BEYOND_LOOPBACK, "without TLS or authentication"),
            (&TLS, BEYOND_LOOPBACK, "without authentication"),
            (&["tokens"], BEYOND_LOOPBACK, "without TLS:"),
            (&TOKENS_OVER_TLS, LOOPBACK, "have no effect"),
            (&["tokens"], SOCKET, "have no effect"),
        ] {
            let warnings = warnings(files, listen);
            assert!(matches!(warnings.as_slice(), [one] if one.contains(word)), "{files:?} {listen}: {warnings:?}");
        }
        for (files, listen) in
            [(&MUTUAL_TLS[..], BEYOND_LOOPBACK), (&TOKENS_OVER_TLS, BEYOND_LOOPBACK), (&[], LOOPBACK), (&[], SOCKET)]
        {
            assert_eq!(warnings(files, listen), [""; 0], "{files:?} {listen}");
        }
    }
}
