//! The names of images, and of the files that they consist of.
//!
//! | file | has |
//! |---|---|
//! | `images/REPOSITORY:TAG` | a tag: the manifest that it stands for |
//! | `images/REPOSITORY@MANIFEST` | a pin: a manifest that stays without a tag |
//! | `images/REPOSITORY@MANIFEST/BLOB` | each blob of that manifest, and the manifest itself. Both parts are hashes |

use std::borrow::Borrow;
use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

/// The beginning of the names of all files of images.
pub const FOLDER: &str = "images/";

const DOCKER_HUB: [&str; 3] = ["docker.io/", "index.docker.io/", "registry-1.docker.io/"];

/// The name of an image without its tag, short as Docker prints it. The `:` before a port is `_`, as a URL needs it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Repository(String);

/// One image of a repository.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// By its tag.
    Tag(String),
    /// By the SHA-256 of its manifest, in hexadecimal.
    Digest(String),
}

/// The name of an image, such as `nginx:1.27` or `registry.example/app@sha256:…`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    /// Its repository.
    pub repository: Repository,
    /// Its version. A digest wins over a tag, and the default is `latest`.
    pub version: Version,
}

/// What the name of a file says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The image: by its tag if the file is that tag, and otherwise by its digest.
    pub image: Reference,
    /// The hash of the blob. None for a tag or a pin.
    pub blob: Option<String>,
}

/// The hash in a digest such as `sha256:…`.
pub fn digest_hex(digest: &str) -> Option<&str> {
    digest.strip_prefix("sha256:").filter(is_sha256)
}

/// Whether `hex` is a SHA-256 hash. A digest allows only lower-case digits.
fn is_sha256(hex: &&str) -> bool {
    hex.len() == 64 && hex.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

impl Version {
    /// The hash of the manifest that a tag such as `sha256-HASH.sig` is about. cosign and others name signatures so.
    pub fn subject(&self) -> Option<String> {
        let Self::Tag(tag) = self else { return None };
        digest_hex(&tag.split('.').next()?.replacen('-', ":", 1)).map(str::to_owned)
    }
}

impl Borrow<str> for Repository {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl Repository {
    /// Its name.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The beginning of the names of its tags.
    pub fn tags(&self) -> String {
        format!("{FOLDER}{self}:")
    }

    /// The beginning of the names of its blobs.
    pub fn blobs(&self) -> String {
        format!("{FOLDER}{self}@")
    }
}

impl FromStr for Repository {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = DOCKER_HUB.iter().find_map(|hub| text.strip_prefix(hub)).unwrap_or(text);
        let text = text.strip_prefix("library/").filter(|rest| !rest.contains('/')).unwrap_or(text);
        let name = match text.split_once('/') {
            Some((host, path)) => format!("{}/{path}", host.replace(':', "_").to_ascii_lowercase()),
            None => text.to_owned(),
        };
        if name.len() <= 255 && name.split('/').all(is_path_part) {
            Ok(Self(name))
        } else {
            Err("the name of an image has small letters, digits, `.`, `_`, `-` and `/`, as in registry.example/app:1.2")
        }
    }
}

/// Whether `part` may stand between two slashes of a name: separators are allowed only inside it.
fn is_path_part(part: &str) -> bool {
    part.starts_with(is_plain) && part.ends_with(is_plain) && part.chars().all(|c| is_plain(c) || "._-".contains(c))
}

/// Whether a part of a name may begin or end with `c`.
const fn is_plain(c: char) -> bool {
    c.is_ascii_lowercase() || c.is_ascii_digit()
}

impl FromStr for Version {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_tag = (1..=128).contains(&text.len())
            && !text.starts_with(['.', '-'])
            && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
        match digest_hex(text) {
            Some(hex) => Ok(Self::Digest(hex.to_owned())),
            None if is_tag => Ok(Self::Tag(text.to_owned())),
            None => Err("a tag has up to 128 letters, digits, `.`, `_` and `-`; a digest is `sha256:` and 64 digits"),
        }
    }
}

impl FromStr for Reference {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, digest) = text.split_once('@').map_or((text, None), |(name, digest)| (name, Some(digest)));
        let (repository, tag) = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((name, "latest"));
        if digest.is_some_and(|digest| digest_hex(digest).is_none()) {
            return Err("a digest is `sha256:` and 64 hexadecimal digits");
        }
        Ok(Self { repository: repository.parse()?, version: digest.unwrap_or(tag).parse()? })
    }
}

impl Reference {
    /// The file of a tag, or the beginning of the files of a digest.
    pub fn path(&self) -> String {
        match &self.version {
            Version::Tag(tag) => self.repository.tags() + tag,
            Version::Digest(hex) => format!("{}{hex}/", self.repository.blobs()),
        }
    }

    /// The file of a tag or a pin.
    pub fn file(&self) -> String {
        self.path().trim_end_matches('/').to_owned()
    }

    /// The image of the same repository whose manifest has this hash.
    #[must_use]
    pub fn with_digest(&self, hex: &str) -> Self {
        Self { repository: self.repository.clone(), version: Version::Digest(hex.to_owned()) }
    }
}

impl Entry {
    /// None if the file is no part of an image.
    pub fn parse(file: &str) -> Option<Self> {
        let name = file.strip_prefix(FOLDER)?;
        let entry = match name.split_once('@') {
            None => Self { image: name.parse().ok()?, blob: None },
            Some((repository, hashes)) => {
                let (manifest, blob) = hashes.split_once('/').map_or((hashes, None), |(one, other)| (one, Some(other)));
                let is_valid = blob.is_none_or(|blob| digest_hex(&format!("sha256:{blob}")).is_some());
                if !is_valid {
                    return None;
                }
                let image = format!("{repository}@sha256:{manifest}").parse().ok()?;
                Self { image, blob: blob.map(str::to_owned) }
            }
        };
        (entry.blob.as_ref().map_or_else(|| entry.image.file(), |blob| entry.image.path() + blob) == file)
            .then_some(entry)
    }
}

impl Display for Repository {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Display for Reference {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.version {
            Version::Tag(tag) => write!(f, "{}:{tag}", self.repository),
            Version::Digest(hex) => write!(f, "{}@sha256:{hex}", self.repository),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_spellings_of_an_image_have_one_file() {
        let hash = "a".repeat(64);
        for (texts, path) in [
            (
                &["nginx", "library/nginx:latest", "docker.io/nginx", "index.docker.io/library/nginx"][..],
                "images/nginx:latest",
            ),
            (&["Registry.example:5000/a/b:V1", "registry.example_5000/a/b:V1"], "images/registry.example_5000/a/b:V1"),
            (&["localhost:5000/app"], "images/localhost_5000/app:latest"),
            (&[&format!("app@sha256:{hash}"), &format!("app:1@sha256:{hash}")], &format!("images/app@{hash}/")),
        ] {
            texts.iter().for_each(|text| assert_eq!(text.parse::<Reference>().unwrap().path(), path));
        }
        for wrong in ["", "App", "a/../b", "a//b", "a:", "a:-1", "a@1", "https://a.example/b", "a b"] {
            assert!(wrong.parse::<Reference>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn only_files_of_images_are_entries() {
        let (manifest, blob) = ("a".repeat(64), "b".repeat(64));
        let entry = Entry::parse(&format!("images/a/b@{manifest}/{blob}")).unwrap();
        assert_eq!((entry.image.to_string(), entry.blob.clone()), (format!("a/b@sha256:{manifest}"), Some(blob)));
        assert_eq!(Entry::parse("images/a/b:1").unwrap().image.to_string(), "a/b:1");
        assert_eq!(Entry::parse(&format!("images/a/b@{manifest}")), Some(Entry { blob: None, ..entry }));
        for other in ["images/harbour.jpg", "a:1", &format!("images/a@{manifest}/notes")] {
            assert_eq!(Entry::parse(other), None, "{other}");
        }
    }
}
