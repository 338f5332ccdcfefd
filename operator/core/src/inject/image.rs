//! The syntax of image references. The API server accepts any text, but the kubelet then reports `InvalidImageName`.

/// Most bytes of a reference, as in the schema of `spec.sidecar.image`.
const MAX_REFERENCE: usize = 1024;
/// Most bytes of a name without its registry.
const MAX_PATH: usize = 255;
const MAX_TAG: usize = 128;

/// Whether `text` has the form `[registry/]path[:tag][@digest]`.
pub(crate) fn is_reference(text: &str) -> bool {
    // The kubelet does not take the ID of an image for a name.
    if text.len() > MAX_REFERENCE || is_hex(text, 64) {
        return false;
    }
    let (tagged, digest) = split(text, '@');
    let rest = match tagged.split_once('/') {
        Some((registry, rest)) if is_registry(registry) => rest,
        Some(_) | None => tagged,
    };
    let (path, tag) = split(rest, ':');
    path.len() <= MAX_PATH
        && path.split('/').all(is_path_part)
        && tag.is_none_or(is_tag)
        && digest.is_none_or(is_digest)
}

fn split(text: &str, separator: char) -> (&str, Option<&str>) {
    text.split_once(separator).map_or((text, None), |(before, after)| (before, Some(after)))
}

fn is_registry(text: &str) -> bool {
    let host = match text.rsplit_once(':') {
        Some((host, port)) if !port.is_empty() && port.bytes().all(|b| b.is_ascii_digit()) => host,
        Some(_) | None => text,
    };
    if let Some(address) = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        return !address.is_empty() && address.bytes().all(|b| b.is_ascii_hexdigit() || b == b':');
    }
    host.split('.').all(|label| {
        let has_valid_characters = label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
        !label.is_empty() && has_valid_characters && label.trim_matches('-') == label
    })
}

fn is_path_part(text: &str) -> bool {
    text.starts_with(is_plain) && text.ends_with(is_plain) && text.split(is_plain).all(is_separator)
}

/// Whether a part of an image's path may begin or end with `c`.
const fn is_plain(c: char) -> bool {
    c.is_ascii_lowercase() || c.is_ascii_digit()
}

/// Whether `marks` may stand between the letters and digits of a path, by the grammar of OCI references. The empty text
/// counts, because it stands between any two letters.
fn is_separator(marks: &str) -> bool {
    [".", "_", "__"].contains(&marks) || marks.bytes().all(|b| b == b'-')
}

fn is_tag(text: &str) -> bool {
    let has_valid_characters = text.bytes().all(|b| b.is_ascii_alphanumeric() || b"_.-".contains(&b));
    (1..=MAX_TAG).contains(&text.len()) && has_valid_characters && !text.starts_with(['.', '-'])
}

fn is_digest(text: &str) -> bool {
    match text.split_once(':') {
        Some(("sha256", hex)) => is_hex(hex, 64),
        Some(("sha384", hex)) => is_hex(hex, 96),
        Some(("sha512", hex)) => is_hex(hex, 128),
        Some(_) | None => false,
    }
}

fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_those_that_the_kubelet_parses() {
        let a = |count| "a".repeat(count);
        for (valid, invalid) in [
            ("node", ""),
            ("peat.local/node:1", "https://peat.local/node:1"),
            ("Peat.Local:5000/team/node:V1_a-b.c", "peat.local/Team/node"),
            ("localhost:5000/node", "localhost:port/node"),
            ("[fd00::1]:5000/node", "[fd00::x]/node"),
            ("my_team/a__b---c.d", "team/a___b"),
            ("team/node", "team//node"),
            ("node-a", "node-"),
            ("node:1", "node:"),
            ("node:_1", "node:-1"),
            ("node:1.0-a", "node:1.0+a"),
            (&format!("node:{}", a(128)), &format!("node:{}", a(129))),
            (&format!("peat.local/{}", a(255)), &format!("peat.local/{}", a(256))),
            (&format!("node:1@sha256:{}", a(64)), &format!("node:1@sha256:{}", a(63))),
            (&format!("node@sha512:{}", a(128)), &format!("node@md5:{}", a(32))),
            (&a(63), &a(64)),
        ] {
            assert!(is_reference(valid), "{valid}");
            assert!(!is_reference(invalid), "{invalid}");
        }
    }
}
