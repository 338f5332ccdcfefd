//! The decisions about a PeatDelivery.
//!
//! At the hub, [`release`] turns the spec into a release, [`rollout`] derives the order of each site from the reports,
//! and [`status`] sums them up. At a site, [`appliers`] reads the objects of Flux and Argo CD, and [`pods`] what runs,
//! for the [`report`]. The plugin shows a [`preview`] before it changes a spec.

pub mod appliers;
mod footprint;
pub mod mandatory;
mod overlap;
pub mod pods;
pub mod preview;
pub mod release;
pub mod report;
mod restore;
pub mod rollout;
mod site;
pub mod spec;
pub mod status;
mod stored;
#[cfg(test)]
mod tests;
