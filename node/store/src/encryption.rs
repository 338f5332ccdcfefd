//! Encryption of the store ([`at_rest`]) and of single documents, end to end ([`documents`]).

pub mod at_rest;
pub mod documents;
