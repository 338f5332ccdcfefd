//! Hubs and sites: a real API server and operator, the plugin, and node processes on loopback. Each mesh stands for a
//! cluster; `pods` has two real ones.

mod alerts;
mod budgets;
mod claim_size;
mod dashboard;
mod deliveries;
mod document_format;
mod edits;
mod forwarding;
mod gateways;
mod green;
mod hub_outage;
mod joining;
mod links;
mod lost_rights;
mod members;
mod mistakes;
mod old_backup;
mod parts;
mod place;
mod pod_rights;
mod profile;
mod released;
mod returning;
mod rights;
mod seeded_mistakes;
mod streams;
mod support;
