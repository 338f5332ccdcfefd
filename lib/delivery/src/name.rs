//! The name of an image or artifact in a release.

use peat_images::{Reference, Repository, Version};
use ring::digest::{SHA256, digest};
use std::fmt;

/// Unlike a [`Reference`], it keeps its tag beside its digest.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    /// Its repository at the hub.
    pub repository: Repository,
    /// `latest` if it has no digest either.
    pub tag: Option<String>,
    /// In hexadecimal.
    pub digest: Option<String>,
}

impl Name {
    /// `host`: that of the hub's registry, which is no part of the names in it. It may be empty.
    ///
    /// # Errors
    /// What a name must look like.
    pub fn parse(text: &str, host: &str) -> Result<Self, &'static str> {
        let text = text.strip_prefix("oci://").unwrap_or(text);
        let text = text.strip_prefix(host).and_then(|rest| rest.strip_prefix('/')).unwrap_or(text);
        let Reference { repository, version } = text.parse()?;
        let tagged = text.split('@').next().unwrap_or(text);
        let digest = if let Version::Digest(hex) = version { Some(hex) } else { None };
        let has_tag = digest.is_none() || tagged.rsplit('/').next().is_some_and(|last| last.contains(':'));
        let tag = match tagged.parse::<Reference>()?.version {
            Version::Tag(tag) if has_tag => Some(tag),
            Version::Tag(_) | Version::Digest(_) => None,
        };
        Ok(Self { repository, tag, digest })
    }

    /// By its digest if it has one.
    pub fn reference(&self) -> Reference {
        let by_tag = || Version::Tag(self.tag.clone().unwrap_or_default());
        Reference {
            repository: self.repository.clone(),
            version: self.digest.clone().map_or_else(by_tag, Version::Digest),
        }
    }

    /// Whether a release with `other` answers a pull of this name.
    pub fn is_satisfied_by(&self, other: &Self) -> bool {
        let has_version = if self.digest.is_some() { self.digest == other.digest } else { self.tag == other.tag };
        self.repository == other.repository && has_version
    }

    /// A short hash of [`Self::reference`]. A store sends these each second, and the names would not fit its messages.
    pub fn fingerprint(&self) -> u32 {
        let hash = digest(&SHA256, self.reference().to_string().as_bytes());
        hash.as_ref().first_chunk().copied().map_or(0, u32::from_be_bytes)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.repository)?;
        self.tag.iter().try_for_each(|tag| write!(f, ":{tag}"))?;
        self.digest.iter().try_for_each(|digest| write!(f, "@sha256:{digest}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_lose_the_hubs_host_and_keep_tag_and_digest() {
        let digest = format!("@sha256:{}", "a".repeat(64));
        for (text, expected) in [
            ("docker.io/library/nginx", "nginx:latest"),
            ("oci://hub.example:5000/apps/web:1", "apps/web:1"),
            ("hub.example:50001/web:1@", "hub.example_50001/web:1@"),
            ("quay.example:443/web@", "quay.example_443/web@"),
        ] {
            let name = Name::parse(&text.replace('@', &digest), "hub.example:5000").unwrap();
            assert_eq!(name.to_string(), expected.replace('@', &digest));
            assert_eq!(Name::parse(&name.to_string(), ""), Ok(name));
        }
        assert!(["", "Web", "web:a b", "web@sha256:1"].iter().all(|text| Name::parse(text, "").is_err()));
    }
}
