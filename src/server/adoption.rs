//! Runs `majorityd cluster adopt` on the Redis servers in the settings.

use std::sync::Arc;

use super::connector::RedisConnector;
use crate::config::Settings;
use crate::consensus::maintenance::adoption;
pub use crate::consensus::maintenance::adoption::{AdoptedData, Adoption, AdoptionError};
use crate::runtime::system;

/// Makes the configured servers a cluster of their own. With `is_check`, changes nothing.
///
/// # Errors
/// An [`AdoptionError`].
pub async fn adopt(settings: &Settings, is_check: bool) -> Result<Adoption, AdoptionError> {
    let runtime = system::runtime();
    let connector = RedisConnector::new(settings, Arc::new(|_, _| {}), &runtime);
    adoption::adopt(&connector, &settings.cluster.name, &runtime, is_check).await
}
