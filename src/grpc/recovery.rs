//! The methods of `ClusterService` with which an operator recovers the cluster.

use tonic::Status;

use super::call::Call;
use super::fields::duration;
use super::status::{ServiceError, bounded, invalid};
use super::violation::{Invalid, Violation};
use crate::client::reason::{Reason, Retry};
use crate::consensus::{RecoveryLoss, RecoveryPlan, RecoveryState};
use crate::proto::v1;

/// Longer than any id of a plan or a wait.
const ID_BYTES_MAX: usize = 64;

/// Whether the cluster needs a recovery, or waits after one.
pub async fn get_recovery(
    call: Call<'_>,
    _: v1::GetRecoveryRequest,
) -> Result<v1::GetRecoveryResponse, Status> {
    let state = call.api.observer.recovery_state().await.map_err(|error| error.status(Retry::Safe))?;
    Ok(match state {
        RecoveryState::Serving => v1::GetRecoveryResponse::default(),
        RecoveryState::Needed(plan) => {
            v1::GetRecoveryResponse { plan: Some(recovery_plan(plan)), wait: None }
        }
        RecoveryState::Waiting { id, left, outcome } => {
            let wait =
                v1::RecoveryWait { id, time_left: Some(duration(left)), loss: bounded(&outcome.to_string()) };
            v1::GetRecoveryResponse { plan: None, wait: Some(wait) }
        }
    })
}

/// Begins the recovery of a plan.
pub async fn recover_cluster(
    call: Call<'_>,
    request: v1::RecoverClusterRequest,
) -> Result<v1::RecoverClusterResponse, Status> {
    let plan_id = checked_id("plan_id", &request.plan_id)?;
    let begun = call.api.observer.recover(plan_id).await.map_err(|error| error.status(Retry::Safe))?;
    Ok(v1::RecoverClusterResponse { begun })
}

/// Ends the wait after a recovery.
pub async fn end_recovery_wait(
    call: Call<'_>,
    request: v1::EndRecoveryWaitRequest,
) -> Result<v1::EndRecoveryWaitResponse, Status> {
    let ended = call.api.observer.end_recovery_wait(checked_id("wait_id", &request.wait_id)?).await;
    Ok(v1::EndRecoveryWaitResponse { ended_wait: ended.map_err(|error| error.status(Retry::Safe))? })
}

/// Lowers the longest wait after a recovery.
pub async fn lower_ttl_max(
    call: Call<'_>,
    _: v1::LowerTtlMaxRequest,
) -> Result<v1::LowerTtlMaxResponse, Status> {
    let lowered = call.api.observer.lower_ttl_max().await.map_err(|error| error.status(Retry::Safe))?;
    Ok(v1::LowerTtlMaxResponse {
        ttl_max: Some(duration(lowered.to)),
        previous_ttl_max: Some(duration(lowered.from)),
    })
}

fn checked_id<'a>(field: &'static str, id: &'a str) -> Result<&'a str, Status> {
    if (1..=ID_BYTES_MAX).contains(&id.len()) {
        return Ok(id);
    }
    let description =
        format!("has {} bytes, and must be an id of 1 to {ID_BYTES_MAX} bytes from GetRecovery", id.len());
    let violation = Violation {
        parent: "",
        element: None,
        field,
        reason: Reason::InvalidRecoveryId,
        description,
        values: vec![],
    };
    Err(invalid(&Invalid::new(vec![violation])))
}

fn recovery_plan(plan: RecoveryPlan) -> v1::RecoveryPlan {
    let nodes = plan.nodes.iter().map(|node| v1::RecoveryNode {
        index: node.evidence.node.0.into(),
        address: bounded(&node.address),
        data: node.evidence.to_string(),
        kept: node.is_source,
    });
    v1::RecoveryPlan {
        nodes: nodes.collect(),
        may_lose_data: plan.outcome.loss != RecoveryLoss::None,
        loss: bounded(&plan.describe_loss()),
        wait: Some(duration(plan.wait)),
        obstacle: plan.obstacle.as_deref().map(bounded),
        under_way: plan.is_under_way,
        id: plan.id,
    }
}
