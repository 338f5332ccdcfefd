//! Real pods on a real kubelet.

mod backup;
mod chaos;
mod examples;
mod fleet;
mod full_disk;
mod guides;
mod mesh;
mod mistakes;
mod node_chart;
mod operator_outage;
mod parts;
mod persistence;
mod reader;
mod rollouts;
mod several_nodes;
mod stateful;
mod store_faults;
mod uninstall;
mod volumes;
