//! The operator, its custom resources and its webhook with a real API server, without nodes.

mod api_versions;
mod custom_resource_rules;
mod external_members;
mod injection;
mod large_meshes;
mod limits;
mod membership;
mod mesh;
mod nodes;
mod operator;
mod rejected_members;
mod restore;
mod samples;
mod sites;
mod store_edits;
mod stores;
mod validation;
mod zarf;
