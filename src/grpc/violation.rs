//! [`Invalid`]: a request that breaks rules. The caller learns about all violations at once.

use std::borrow::Cow;

use crate::client::reason::Reason;

/// A field of a request that breaks a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The list and the position (from 0) of the element that has the field; `None` for a field of
    /// the request.
    pub element: Option<(&'static str, usize)>,
    /// The messages around the field, such as `put.item.`; usually empty.
    pub parent: &'static str,
    /// The field's name in the `.proto` file; empty for a whole element.
    pub field: &'static str,
    /// The kind of rule.
    pub reason: Reason,
    /// The problem, as the rest of a sentence that starts with the field's name. Never contains a
    /// secret.
    pub description: String,
    /// Every value in the description, by its name in the metadata.
    pub values: Vec<(&'static str, String)>,
}

impl Violation {
    /// The path of the field from the request, such as `items[3].ttl`.
    pub fn path(&self) -> Cow<'static, str> {
        let parent = self.parent;
        match (self.element, self.field) {
            (None, field) => format!("{parent}{field}").into(),
            (Some((list, at)), "") => format!("{list}[{at}]").into(),
            (Some((list, at)), field) => format!("{list}[{at}].{parent}{field}").into(),
        }
    }
}

/// All violations of a request; at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invalid(Vec<Violation>);

impl Invalid {
    /// # Panics
    /// If there is no violation: then the request is valid.
    pub(super) fn new(violations: Vec<Violation>) -> Self {
        assert!(!violations.is_empty(), "an invalid request has at least one violation");
        Self(violations)
    }

    /// The violations in the order of the fields. Never empty.
    pub fn violations(&self) -> &[Violation] {
        &self.0
    }
}
