//! The requests that only `peat-node image` sends: the list, and prune.

use super::super::query::Query;
use super::super::{Reply, json, report};
use super::{Call, Refused};
use peat_client::images::{ImageInfo, Images, Removed};
use peat_content::{Listed, Removal, State};
use std::time::UNIX_EPOCH;

impl Call<'_> {
    /// Lists one repository, or else the next one after a name.
    pub(super) fn list(&self) -> Result<Reply, Refused> {
        let query = Query::parse(self.query(), &["repository", "after"])?;
        let mut repositories = match query.text("repository") {
            "" => self.contents.repositories(query.text("after"), 2),
            name => vec![super::repository(name)?],
        };
        let has_more = repositories.len() > 1;
        repositories.truncate(1);
        let images = repositories.iter().flat_map(|name| self.contents.images(name)).map(|image| self.info(image));
        let next = if has_more { repositories.first().map(ToString::to_string) } else { None };
        Ok(json(&Images { images: images.collect(), next })?)
    }

    fn info(&self, image: Listed) -> ImageInfo {
        let statuses: Vec<_> = image.required.iter().map(|spec| self.contents.status(spec)).collect();
        // What keeps the image from being complete says most.
        let order =
            [State::Invalid, State::DiskError, State::NoSpace, State::Fetching, State::Searching, State::Elsewhere];
        let state = order.into_iter().find(|state| statuses.iter().any(|status| status.state == *state));
        ImageInfo {
            name: image.name.to_string(),
            digest: image.digest.map(|hash| format!("sha256:{hash}")).unwrap_or_default(),
            lacks_platform: image.lacks,
            ttl_secs: image.ttl_secs,
            size: image.required.iter().map(|spec| spec.size).sum(),
            bytes_here: statuses.iter().map(|status| status.bytes_here).sum(),
            state: report::word(state.unwrap_or(State::Here)).to_owned(),
            unconfirmed: statuses.iter().any(|status| status.is_unconfirmed),
            served_digest: image.served.map(|hash| format!("sha256:{hash}")),
            platforms: image.platforms.into_iter().collect(),
            targets: image.targets,
            pinned: image.is_pinned,
            set_by: image.set_by,
            set_at_unix_secs: image.set_at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs(),
        }
    }

    pub(super) async fn prune(&self) -> Result<Reply, Refused> {
        let query = Query::parse(self.query(), &["older-than", "dry-run"])?;
        let age = query.older_than()?;
        let is_dry_run = query.flag("dry-run")?;
        if !is_dry_run {
            self.check_may_write().await?;
        }
        let limit = self.api.node.certainly_ago(age);
        let mut removals = Vec::new();
        for repository in self.contents.repositories("", usize::MAX) {
            let removal = self.contents.plan_prune(&repository, limit);
            if !is_dry_run {
                self.api.node.apply(&removal.plan).await?;
            }
            removals.push(removal);
        }
        if !is_dry_run {
            self.contents.unstage(|_, _, waited| waited >= age);
        }
        Ok(json(&removed(removals))?)
    }
}

pub(super) fn removed(removals: impl IntoIterator<Item = Removal>) -> Removed {
    removals.into_iter().fold(Removed::default(), |mut all, Removal { tags, images, bytes, .. }| {
        all.tags.extend(tags.iter().map(ToString::to_string));
        all.images.extend(images.iter().map(ToString::to_string));
        Removed { bytes: all.bytes + bytes, ..all }
    })
}
