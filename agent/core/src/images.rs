//! Decides which of the images that the agent has pulled or built are no longer needed. Its JSON is a stored format.

use crate::id::WorkloadId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// An image under one of its names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Image {
    /// As the spec has it.
    pub name: String,
    /// The id that the name had.
    pub id: String,
}

/// The images that the agent owns, and the images that each workload needs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageUsage {
    /// Those that the agent has pulled or built. No others are ever removed.
    pub owned: BTreeSet<Image>,
    workloads: BTreeMap<WorkloadId, WorkloadImages>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
struct WorkloadImages {
    /// Names that the next deployment needs.
    next: BTreeSet<String>,
    /// Names that were fetched ahead, and that no deployment has used yet.
    prefetched: BTreeSet<String>,
    current: BTreeSet<Image>,
    /// Those before the latest change of images.
    previous: BTreeSet<Image>,
}

impl ImageUsage {
    /// Records the names that are about to be pulled for a workload.
    pub fn want(&mut self, id: &WorkloadId, names: BTreeSet<String>, is_prefetch: bool) {
        let workload = self.workloads.entry(id.clone()).or_default();
        if is_prefetch { workload.prefetched.extend(names) } else { workload.next = names }
    }

    /// Records the images of a successful deployment.
    pub fn deployed(&mut self, id: &WorkloadId, images: BTreeSet<Image>) {
        let workload = self.workloads.entry(id.clone()).or_default();
        // A repair changes nothing, whatever was fetched meanwhile.
        if workload.current == images {
            return;
        }
        workload.prefetched.retain(|name| !has_name(&images, name));
        let has_same_names = images.iter().map(|it| &it.name).eq(workload.current.iter().map(|it| &it.name));
        if has_same_names {
            // Only tags have moved. That is no new revision, so the previous one still needs its own names.
            workload.previous.retain(|old| !has_name(&images, &old.name));
        } else {
            workload.previous.clear();
        }
        workload.previous.extend(std::mem::replace(&mut workload.current, images));
    }

    /// Records that a workload was deleted. What was fetched ahead for it stays.
    pub fn deleted(&mut self, id: &WorkloadId) {
        if let Some(WorkloadImages { prefetched, .. }) =
            self.workloads.remove(id).filter(|workload| !workload.prefetched.is_empty())
        {
            self.want(id, prefetched, true);
        }
    }

    /// The owned images that no workload has or had last.
    pub fn unused(&self) -> Vec<Image> {
        let used: BTreeSet<_> =
            self.workloads.values().flat_map(|it| it.current.iter().chain(&it.previous)).map(|it| &it.id).collect();
        self.owned.iter().filter(|image| !used.contains(&image.id)).cloned().collect()
    }

    /// Whether the image that has this name now is needed for a deployment to come.
    pub fn is_wanted(&self, name: &str) -> bool {
        self.workloads.values().any(|workload| workload.next.contains(name) || workload.prefetched.contains(name))
    }
}

fn has_name(images: &BTreeSet<Image>, name: &str) -> bool {
    images.iter().any(|image| image.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn current_previous_and_prefetched_images_are_kept() {
        let (mut usage, web) = (ImageUsage::default(), WorkloadId::parse("web").unwrap());
        let mut deploy = |name: &str, id: &str| {
            let image = Image { name: name.to_owned(), id: id.to_owned() };
            usage.owned.insert(image.clone());
            usage.deployed(&web, [image].into());
            usage.unused().into_iter().map(|image| image.id).collect::<String>()
        };
        assert_eq!(
            [("a", "1"), ("b", "2"), ("c", "3"), ("c", "3")].map(|(name, id)| deploy(name, id)),
            ["", "", "1", "1"]
        );
        assert_eq!([deploy("c", "4"), deploy("c", "5")], ["1", "13"], "a moved tag is no new revision");
        usage.want(&web, ["d".to_owned()].into(), true);
        usage.deleted(&web);
        assert_eq!((usage.unused().len(), usage.is_wanted("d")), (5, true));
    }
}
