//! TLS certificates and keys, identities and their permissions, and a limit for connections that
//! have not authenticated yet. Imports no other module.

pub mod access;
pub mod newcomers;
pub mod revocations;
pub mod tls;
