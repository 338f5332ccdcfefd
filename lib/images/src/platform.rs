//! Platforms, written as `OS/ARCHITECTURE` or `OS/ARCHITECTURE/VARIANT`.

/// The platform of this machine.
pub fn native() -> String {
    format!("linux/{}", oci_spec::image::Arch::default())
}

/// Checks a platform that a user has written.
///
/// # Errors
/// The right form.
pub fn check(text: &str) -> Result<&str, &'static str> {
    let is_word =
        |part: &str| !part.is_empty() && part.bytes().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit());
    let is_valid = (2..=3).contains(&text.split('/').count()) && text.split('/').all(is_word);
    if is_valid { Ok(text) } else { Err("is no platform such as linux/arm64 or linux/arm/v7") }
}

/// Whether two platforms are equal. One without a variant matches all variants.
pub fn matches(one: &str, other: &str) -> bool {
    one.split('/').zip(other.split('/')).all(|(one, other)| one == other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variant_counts_only_if_both_have_one() {
        let found = ["linux/arm", "linux/arm/v7", "linux/arm/v6", "linux/arm64", "windows/arm"];
        assert_eq!(found.map(|found| matches("linux/arm/v7", found)), [true, true, false, false, false]);
        assert!(check(&native()).is_ok() && ["arm64", "linux/", "Linux/ARM"].iter().all(|text| check(text).is_err()));
    }
}
