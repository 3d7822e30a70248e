//! Reclaims a lease after a joint restart of the servers.
//!
//! A daemon then can't know whether a lease is still valid, and refuses to extend it. Its error has the id of the
//! recovery. By repeating that id, the holder says "my lease was still valid after I got this id".

use std::time::Duration;

use tonic::{Request, Status};
use tonic_types::StatusExt as _;

use crate::call::request;

/// The header with which an extension repeats the [id of a recovery](recovery_id). Send it only if the lease was
/// certainly valid after you got the id. Otherwise a lock can get two holders.
pub const RECOVERY_HEADER: &str = "majorityd-recovery";

/// The id of the recovery, if this error is a `RECOVERING` that has one.
pub fn recovery_id(status: &Status) -> Option<String> {
    status.get_details_error_info().filter(|info| info.reason == "RECOVERING")?.metadata.remove("recovery")
}

/// The latest recovery that a lease has outlasted. That stays true, so all later extensions repeat it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reclaim(Option<String>);

impl Reclaim {
    /// Takes the id from the error of an extension, and returns whether it is new. Call this only while the lease is
    /// certainly valid.
    pub fn learn(&mut self, status: &Status) -> bool {
        let Some(id) = recovery_id(status).filter(|id| self.0.as_ref() != Some(id)) else { return false };
        self.0 = Some(id);
        true
    }

    /// The request of an extension.
    pub fn request<T>(&self, message: T, timeout: Duration) -> Request<T> {
        let mut request = request(message, timeout);
        if let Some(id) = self.0.as_ref().and_then(|id| id.parse().ok()) {
            request.metadata_mut().insert(RECOVERY_HEADER, id);
        }
        request
    }
}
