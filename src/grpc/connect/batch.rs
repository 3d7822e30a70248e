//! Makes errors inside the results of a batch plain to clients that use no library. Those look at the HTTP status
//! and at `reason`.

use prost_reflect::{DynamicMessage, ReflectMessage};
use serde_json::{Value, json};
use tonic::{Code, Status};

use crate::client::reason::CallOutcome;
use crate::grpc::status;

/// The errors of the entries of a batch.
pub(super) struct BatchErrors {
    /// The JSON name of the list of entries.
    list: String,
    errors: Vec<Option<Status>>,
}

impl BatchErrors {
    /// `None` if the answer is no batch, or has no errors.
    pub(super) fn of(answer: &DynamicMessage) -> Option<Self> {
        answer.fields().find_map(|(field, entries)| {
            let error = field.kind().as_message()?.get_field_by_name("error")?;
            let error_of = |entry: &prost_reflect::Value| {
                let entry = entry.as_message().filter(|entry| entry.has_field(&error))?.get_field(&error);
                let message = entry.as_message().filter(|it| it.descriptor().name() == "Status")?;
                Some(status::of_message(&message.transcode_to().ok()?))
            };
            let errors: Vec<_> = entries.as_list()?.iter().map(error_of).collect();
            errors.iter().any(Option::is_some).then(|| Self { list: field.json_name().to_owned(), errors })
        })
    }

    /// Gives each error in the JSON form of the answer its `reason` and `outcome`.
    pub(super) fn annotate(&self, answer: &mut Value) {
        for (at, error) in self.errors.iter().enumerate() {
            let Some(error) = error else { continue };
            for (field, name) in [("reason", status::REASON), ("outcome", status::OUTCOME)] {
                answer[&self.list][at]["error"][field] =
                    json!(error.metadata().get(name).and_then(|it| it.to_str().ok()));
            }
        }
    }

    /// The error that stands for the batch. If every entry has failed, that is one whose outcome is unknown, or else
    /// one that a repeat may cure.
    pub(super) fn summary(self) -> Status {
        let count = self.errors.len();
        let errors: Vec<_> = self.errors.into_iter().flatten().collect();
        if errors.len() < count {
            return status::partial_failure(&self.list, &errors, count);
        }
        let is_unknown =
            |error: &Status| status::reason_of(error).is_some_and(|it| it.outcome() == CallOutcome::Unknown);
        let may_pass =
            |code| matches!(code, Code::Unavailable | Code::ResourceExhausted | Code::DeadlineExceeded);
        errors
            .into_iter()
            .min_by_key(|error| (error.code() != Code::Unknown, !is_unknown(error), !may_pass(error.code())))
            .expect("some entry has failed")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::reason::Retry;
    use crate::consensus::register::RegisterError;
    use crate::grpc::status::ServiceError;

    #[test]
    fn batch_never_claims_that_nothing_was_applied_if_that_is_unknown() {
        let lost = status::item_lost("q", "i");
        let unknown = RegisterError::OutcomeUnknown.status(Retry::Safe);
        let summary = |errors: &[Option<&Status>]| {
            let errors = errors.iter().map(|error| error.cloned()).collect();
            BatchErrors { list: String::new(), errors }.summary()
        };
        assert_eq!(summary(&[Some(&lost), Some(&unknown), Some(&lost)]).code(), unknown.code());
        let partial = status::reason_of(&summary(&[Some(&lost), None]));
        assert_eq!(partial.map(|reason| reason.outcome()), Some(CallOutcome::Unknown));
    }
}
