//! The flags that choose the images of a release. The PeatDelivery remembers them, so each can be left out next time.

use std::collections::BTreeSet;

use kube::ResourceExt as _;
use peat_crds::PeatDelivery;
use peat_crds::names::annotation;
use serde::{Deserialize, Serialize};

use super::{note_names, read};
use crate::cli::DeliverArgs;
use crate::error::Error;
use crate::manifests::{Images, Manifests};

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ImageFlags {
    include: BTreeSet<String>,
    exclude: BTreeSet<String>,
    /// The names that `--images-from` has found.
    images_from: BTreeSet<String>,
    /// All that it has found in this run, with the doubtful words.
    #[serde(skip)]
    scanned: Option<Images>,
}

impl ImageFlags {
    /// Those of `args`, and the others as the delivery has had them. An empty value clears a flag.
    pub(super) fn of(delivery: &PeatDelivery, args: &DeliverArgs) -> Result<Self, Error> {
        let stored = delivery.annotations().get(annotation::IMAGE_FLAGS).map_or("{}", String::as_str);
        let mut flags: Self = serde_json::from_str(stored).map_err(|error| {
            let advice = "remove it, and give --include, --exclude and --images-from again";
            Error::No(format!("the annotation {} cannot be read ({error}): {advice}", annotation::IMAGE_FLAGS))
        })?;
        let without_empty = |names: &[String]| names.iter().filter(|name| !name.is_empty()).cloned().collect();
        if !args.include.is_empty() {
            flags.include = without_empty(&args.include);
        }
        if !args.exclude.is_empty() {
            flags.exclude = without_empty(&args.exclude);
        }
        if let Some(file) = &args.images_from {
            let found = scan(file)?;
            flags.images_from = &found.certain | &found.mentioned;
            flags.scanned = Some(found);
        }
        Ok(flags)
    }

    /// Whether `--exclude` has images to choose from, without a chart.
    pub(super) fn has_found_images(&self) -> bool {
        !self.images_from.is_empty()
    }

    /// The names to include: `images`, changed by the flags. Doubtful ones are only printed.
    pub(super) fn apply(&self, mut images: Images) -> BTreeSet<String> {
        let remembered = || Images { certain: self.images_from.clone(), ..Images::default() };
        images.add(self.scanned.clone().unwrap_or_else(remembered));
        let unused = Vec::from_iter(self.exclude.iter().filter(|pattern| !images.exclude(pattern)));
        note_names("--exclude matches no image:", unused.into_iter());
        let include = self.include.iter().chain(&images.certain).chain(&images.mentioned).cloned().collect();
        let also =
            "the release also includes these images, found outside `image` fields; to leave one out, use --exclude:";
        note_names(also, images.mentioned.iter());
        note_names("these values of `image` fields are not image names, and are skipped:", images.invalid.iter());
        note_names("if the release needs these too, add them with --include:", images.possible.difference(&include));
        include
    }

    pub(super) fn remember_in(&self, delivery: &mut PeatDelivery) {
        if *self == Self::default() {
            delivery.annotations_mut().remove(annotation::IMAGE_FLAGS);
        } else {
            delivery.annotations_mut().insert(annotation::IMAGE_FLAGS.to_owned(), serde_json::json!(self).to_string());
        }
    }
}

fn scan(file: &str) -> Result<Images, Error> {
    let (from, text) = read(file)?;
    let found = Manifests::parse(&text).map_err(|source| Error::Manifests { from: from.clone(), source })?.images();
    // The command before it in a pipe may have failed.
    if found.certain.is_empty() && found.mentioned.is_empty() {
        note_names("if the release needs these, name them with --include:", found.possible.iter());
        return Err(Error::Usage(format!("--images-from: {from} names no image")));
    }
    Ok(found)
}
