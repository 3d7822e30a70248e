//! `CheckToken` and `ForceRelease`, for callers that know a lock's fencing token.

use tonic::Status;

use crate::grpc::call::{Call, failed};
use crate::grpc::fields::{Fields, ValidationLimits};
use crate::grpc::violation::Invalid;
use crate::proto::v1;
use crate::types::ids::LockName;
use crate::types::token::Token;

/// Whether a fencing token is still the highest of its lock.
pub async fn check_token(
    call: Call<'_>,
    request: v1::CheckTokenRequest,
) -> Result<v1::CheckTokenResponse, Status> {
    let (name, token) = call.parse((&request.name, request.fencing_token), name_and_token)?;
    let check = call.api.locks.check_token(&name, token, call.deadline()).await.map_err(failed)?;
    Ok(v1::CheckTokenResponse {
        highest: check.highest,
        held: check.held,
        highest_fencing_token: check.highest_token.get(),
    })
}

/// Ends the lease with this fencing token.
pub async fn force_release(
    call: Call<'_>,
    request: v1::ForceReleaseRequest,
) -> Result<v1::ForceReleaseResponse, Status> {
    let (name, token) = call.parse((&request.name, request.fencing_token), name_and_token)?;
    call.api.locks.force_release(&name, token, call.deadline()).await.map_err(failed)?;
    Ok(v1::ForceReleaseResponse {})
}

fn name_and_token(
    (name, fencing_token): (&String, u64),
    limits: &ValidationLimits,
) -> Result<(LockName, Token), Invalid> {
    let mut fields = Fields::new(limits);
    let name = fields.name(name);
    let token = fields.fencing_token("fencing_token", fencing_token);
    fields.finish(name.zip(token))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::reason::Reason;
    use crate::grpc::fields::testing::refused;

    #[test]
    fn fencing_tokens_outside_their_range_are_refused() {
        let with = |token| name_and_token((&"orders".to_owned(), token), &ValidationLimits::default());
        assert!(with(1).is_ok() && with((1 << 53) - 1).is_ok());
        for bad in [0, 1 << 53, u64::MAX] {
            assert_eq!(refused(with(bad)), [("fencing_token", Reason::InvalidFencingToken)]);
        }
    }
}
