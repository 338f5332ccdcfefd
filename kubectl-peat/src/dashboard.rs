//! The dashboard: one web page with the findings, meshes and sites of a cluster.
//!
//! | module | does |
//! |---|---|
//! | [`feed`] | keeps a copy of one kind of object, by one watch |
//! | [`login`] | reads the credentials again after they have ended |
//! | [`mirror`] | joins the feeds to the objects that `check` reads, and knows how old they are |
//! | [`view`] | decides what the page shows, as a pure function of these objects |
//! | [`document`] | puts style, scripts and, for a file, the view into one HTML document |
//! | [`server`] | serves that document and the current view on loopback |
//! | [`browser`] | opens the user's browser |

pub(crate) mod browser;
pub(crate) mod document;
mod feed;
pub(crate) mod login;
pub(crate) mod mirror;
pub(crate) mod server;
pub(crate) mod view;
