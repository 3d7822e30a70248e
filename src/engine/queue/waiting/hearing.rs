//! [`Hearing`]: how the nodes tell this daemon of the items that others put (`docs/internals/design/hints.md`).

use crate::node::operation::IdlePlace;
use crate::runtime::Moment;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Hearing {
    /// They don't, so the daemon knows nothing about the order.
    #[default]
    Deaf,
    /// The daemon is in the idle list.
    Listed(Listing),
    /// It hears the channel of the queue, because it keeps putting items. It leaves the list with its next claim.
    Subscribed(Option<Listing>),
}

/// This daemon's entry in the idle list, as far as it knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listing {
    is_at_front: bool,
    /// When a node last told the place.
    told: Moment,
}

impl Hearing {
    /// A node has told the daemon's place at this moment.
    pub(super) fn with_place(self, place: IdlePlace, told: Moment) -> Self {
        let listing = Listing { is_at_front: place == IdlePlace::Front, told };
        Self::of((place != IdlePlace::Absent).then_some(listing), self.is_subscribed())
    }

    pub(super) fn with_subscription(self, is_subscribed: bool) -> Self {
        Self::of(self.listing(), is_subscribed)
    }

    pub fn is_subscribed(self) -> bool {
        matches!(self, Self::Subscribed(_))
    }

    pub fn place(self) -> IdlePlace {
        match self.listing() {
            None => IdlePlace::Absent,
            Some(Listing { is_at_front: true, .. }) => IdlePlace::Front,
            Some(Listing { is_at_front: false, .. }) => IdlePlace::Behind,
        }
    }

    /// Whether the daemon is in the list, and has learned its place after this moment.
    pub fn is_listed_after(self, moment: Moment) -> bool {
        self.listing().is_some_and(|listing| listing.told > moment)
    }

    fn of(listing: Option<Listing>, is_subscribed: bool) -> Self {
        if is_subscribed { Self::Subscribed(listing) } else { listing.map_or(Self::Deaf, Self::Listed) }
    }

    fn listing(self) -> Option<Listing> {
        match self {
            Self::Deaf => None,
            Self::Listed(listing) => Some(listing),
            Self::Subscribed(listing) => listing,
        }
    }
}
