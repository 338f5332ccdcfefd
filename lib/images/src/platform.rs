//! Platforms, written as `OS/ARCHITECTURE` or `OS/ARCHITECTURE/VARIANT`.

use serde_json::Value;

/// The largest configuration that is read for its platform.
const MAX_CONFIG_BYTES: u64 = 4 << 20;

/// The operating system of a Zarf package.
const ANY_SYSTEM: &str = "multi";

/// The platform of this machine.
pub fn native() -> String {
    format!("linux/{}", oci_spec::image::Arch::default())
}

/// Whether a blob is the configuration of a container image, and small enough to be read.
pub fn is_config(media_type: &str, size: u64) -> bool {
    let types = ["application/vnd.oci.image.config.v1+json", "application/vnd.docker.container.image.v1+json"];
    types.contains(&media_type) && size <= MAX_CONFIG_BYTES
}

/// The platform in such a configuration.
pub fn of_config(bytes: &[u8]) -> Option<String> {
    let config: Value = serde_json::from_slice(bytes).ok()?;
    join(config["os"].as_str()?, config["architecture"].as_str()?, config["variant"].as_str())
}

pub(crate) fn join(os: &str, architecture: &str, variant: Option<&str>) -> Option<String> {
    let parts: Vec<_> = [os, architecture].into_iter().chain(variant.filter(|text| !text.is_empty())).collect();
    Some(parts.join("/")).filter(|text| text.len() <= 64 && check(text).is_ok())
}

/// Checks a platform that a user has written.
///
/// # Errors
/// The right form.
pub fn check(text: &str) -> Result<&str, &'static str> {
    let is_valid = (2..=3).contains(&text.split('/').count()) && text.split('/').all(is_word);
    if is_valid { Ok(text) } else { Err("is no platform such as linux/arm64 or linux/arm/v7") }
}

/// Whether `part` can be an operating system, an architecture or a variant.
fn is_word(part: &str) -> bool {
    !part.is_empty() && part.bytes().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit())
}

/// Whether two platforms are equal. One without a variant matches all variants, and [`ANY_SYSTEM`] all systems.
pub fn matches(one: &str, other: &str) -> bool {
    one.split('/').zip(other.split('/')).all(|(one, other)| one == other || one == ANY_SYSTEM || other == ANY_SYSTEM)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variant_counts_only_if_both_have_one() {
        let found = ["linux/arm", "linux/arm/v7", "linux/arm/v6", "linux/arm64", "windows/arm"];
        assert_eq!(found.map(|found| matches("linux/arm/v7", found)), [true, true, false, false, false]);
        assert_eq!(["multi/arm64", "multi/amd64"].map(|found| matches("linux/arm64", found)), [true, false]);
        assert!(check(&native()).is_ok() && ["arm64", "linux/", "Linux/ARM"].iter().all(|text| check(text).is_err()));
    }
}
