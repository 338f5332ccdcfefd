//! The charts, rendered by helm and installed into a real API server without nodes.

mod agent;
mod bridge;
mod common;
mod node;
mod operator;
mod released;
