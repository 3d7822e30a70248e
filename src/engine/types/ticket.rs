//! [`Ticket`]: makes an effect happen exactly once (`docs/internals/design/workflows.md#effects`).

use bytes::Bytes;

use crate::runtime::mutant;

/// In the register that an effect changes: the effect has not happened yet. In the register that causes
/// the effects: they must happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    /// The random id of the plan that has the effects.
    pub plan: u128,
    /// The position of the effect in the plan.
    pub step: u8,
}

impl Ticket {
    /// The ticket that commits a plan.
    pub fn commit(plan: u128) -> Self {
        Self { plan, step: u8::MAX }
    }

    /// Whether it commits its plan.
    pub fn is_commit(&self) -> bool {
        *self == Self::commit(self.plan)
    }

    /// The ticket that keeps an acked item for the export with this id. It belongs to no plan.
    pub fn of_export(export: u128) -> Self {
        Self { plan: export, step: u8::MAX - 1 }
    }

    /// Whether it keeps its item for an export.
    pub fn is_of_export(&self) -> bool {
        *self == Self::of_export(self.plan)
    }

    /// Takes the place of this ticket if its effect has become impossible, until the cause has noted that.
    pub fn left_out(self) -> Self {
        Self { step: self.step | 0x80, ..self }
    }

    /// Removes the ticket. Returns whether its effect may happen now.
    pub fn redeem(self, tickets: &mut Vec<Ticket>) -> bool {
        let is_unused = tickets.contains(&self);
        tickets.retain(|ticket| *ticket != self);
        mutant!(EffectsWithoutTicket, return true);
        is_unused
    }

    /// The stored bytes, 17 for each.
    pub fn encode_all(tickets: &[Ticket]) -> Bytes {
        tickets.iter().flat_map(|ticket| ticket.plan.to_be_bytes().into_iter().chain([ticket.step])).collect()
    }

    /// `None` if the bytes are damaged.
    pub fn decode_all(bytes: &[u8]) -> Option<Vec<Ticket>> {
        let one = |bytes: &[u8]| {
            Some(Self { plan: u128::from_be_bytes(*bytes.first_chunk()?), step: *bytes.get(16)? })
        };
        bytes.chunks(17).map(one).collect()
    }
}
