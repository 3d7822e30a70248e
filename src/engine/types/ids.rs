//! Types for names and ids, so that the name of a queue can't be passed where the name of a lock is
//! expected.
//!
//! Values are validated when they are created, at the edge of the daemon. Other code can rely on
//! that.

use std::fmt;
use std::num::NonZeroU64;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest;
use serde::{Deserialize, Serialize};

use crate::types::limits;

/// Position of a node in the member list, from 0. In a new cluster that is its position in
/// `nodes.addresses`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeIndex(pub u8);

impl fmt::Display for NodeIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// 64 random bits that identify one run of one daemon. Part of every
/// [ballot](crate::types::token::Ballot).
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProposerId(pub u64);

impl fmt::Display for ProposerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for ProposerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// 64 random bits that identify the incarnation of a node. A node that loses its data gets a new id.
/// Zero means "none" on the wire.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Incarnation(pub u64);

impl fmt::Debug for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// 64 random bits that identify a cluster, drawn when it is founded. Two clusters may have the same
/// configured name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct ClusterId(pub NonZeroU64);

impl ClusterId {
    /// A new id from a source of random numbers.
    pub fn random(next: impl FnMut() -> u64) -> Self {
        // Zero means "none" on the wire.
        Self(std::iter::repeat_with(next).find_map(NonZeroU64::new).expect("endless"))
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl From<ClusterId> for String {
    fn from(id: ClusterId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for ClusterId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        u64::from_str_radix(&text, 16).ok().and_then(NonZeroU64::new).map(Self).ok_or("invalid cluster id")
    }
}

/// Why a name or owner is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidName {
    /// The text is empty.
    #[error("must not be empty")]
    Empty,
    /// The text is too long.
    #[error("is {bytes} bytes long; at most {max} are allowed")]
    TooLong {
        /// Actual length in bytes.
        bytes: usize,
        /// Maximum length in bytes.
        max: usize,
    },
    /// The text contains a control character: see [`is_control`].
    #[error("has the control character U+{character:04X} at byte {offset}")]
    ControlCharacter {
        /// Code point of the character.
        character: u32,
        /// Position of the character, in bytes.
        offset: usize,
    },
}

/// Whether a character controls a terminal or ends a line: Unicode category Cc, and the separators
/// U+2028 and U+2029. No name and no attribute may contain one. Invisible characters are allowed,
/// because Persian and Hindi words and many emoji contain joiners.
pub fn is_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}' | '\u{2029}')
}

/// Whether a character is invisible and changes the order in which the text around it is displayed
/// (Unicode property Bidi_Control). Names may contain them. So commands, pages, logs and error
/// messages replace them: see [`displayed`].
pub fn is_bidi_control(character: char) -> bool {
    matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// A text for people that may contain names or other text from clients. Programs get such text
/// unchanged.
pub fn displayed(text: &str) -> String {
    text.chars().map(|c| if is_bidi_control(c) { char::REPLACEMENT_CHARACTER } else { c }).collect()
}

/// The rules for names of all kinds.
fn check_name(text: &str, max: usize) -> Result<(), InvalidName> {
    if text.is_empty() {
        return Err(InvalidName::Empty);
    }
    if text.len() > max {
        return Err(InvalidName::TooLong { bytes: text.len(), max });
    }
    match text.char_indices().find(|(_, c)| is_control(*c)) {
        Some((offset, c)) => Err(InvalidName::ControlCharacter { character: c as u32, offset }),
        None => Ok(()),
    }
}

/// Defines types for names, each with its greatest length in bytes.
macro_rules! names {
    ($($(#[$attribute:meta])* pub struct $name:ident, $bytes_max:expr;)*) => {$(
        $(#[$attribute])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Validates a text.
            ///
            /// # Errors
            /// [`InvalidName`] names the broken rule.
            pub fn parse(text: &str) -> Result<Self, InvalidName> {
                check_name(text, $bytes_max)?;
                Ok(Self(text.into()))
            }

            /// The text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    )*};
}

names! {
    /// Name of a lock: 1 to [`limits::NAME_BYTES_MAX`] bytes of UTF-8 without control characters.
    pub struct LockName, limits::NAME_BYTES_MAX;

    /// Name of a key in the key-value service. The rules are those of [`LockName`].
    pub struct Key, limits::NAME_BYTES_MAX;

    /// Name of a queue. The rules are those of [`LockName`].
    pub struct QueueName, limits::NAME_BYTES_MAX;

    /// Id of an item, unique within its queue. The rules are those of [`LockName`].
    pub struct ItemId, limits::NAME_BYTES_MAX;

    /// Name of a group of items, within their queue. The rules are those of [`LockName`].
    pub struct GroupName, limits::NAME_BYTES_MAX;

    /// Name of a schedule. The rules are those of [`LockName`], with up to
    /// [`limits::SCHEDULE_NAME_BYTES_MAX`] bytes.
    pub struct ScheduleName, limits::SCHEDULE_NAME_BYTES_MAX;

    /// The client that holds a lease, by its own account. Two calls with the same owner count as the
    /// same holder. The rules are those of [`LockName`], with up to [`limits::OWNER_BYTES_MAX`] bytes.
    #[derive(Serialize, Deserialize)]
    pub struct Owner, limits::OWNER_BYTES_MAX;
}

impl Key {
    /// A key of the daemons, which no client can name.
    pub(crate) fn hidden(name: String) -> Self {
        debug_assert!(name.starts_with(is_control));
        Self(name.into())
    }
}

impl ItemId {
    /// Creates an id from random bits, for items that clients put without an id.
    pub fn unique(random: u128) -> Self {
        Self(format!("{random:032x}").into())
    }
}

impl Owner {
    /// Creates a unique owner from random bits, for clients that name none. It is short, because a
    /// lock stores the owners of all its holders: 72 bits are enough to tell them apart.
    pub fn unique(random: u128) -> Self {
        let bits = &random.to_be_bytes()[..9];
        Self(format!("anonymous-{}", URL_SAFE_NO_PAD.encode(bits)).into())
    }
}

/// Key-value pairs that describe a holder or an item to people, in the client's order.
pub type Attributes = Vec<(String, String)>;

/// Id of a write request, a UUID. It lets the daemon recognize a repeated request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct RequestId(pub u64, pub u64);

/// The parts of a request id of the form `NNNNNNNN-NNNN-8N6d-a10c-e1CCCCCCCCCC`
/// (`docs/reference/keys.md#numbered-ids`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NumberedId {
    /// 40 random bits. A caller makes one call at a time.
    pub caller: u64,
    /// 52 bits, higher with each call of the caller, and never zero.
    pub number: u64,
}

impl From<NumberedId> for RequestId {
    fn from(NumberedId { caller, number }: NumberedId) -> Self {
        Self(number >> 4 << 16 | (number & 0xf) << 8 | 0x806d, 0xa1_0ce1 << 40 | caller)
    }
}

impl RequestId {
    /// `None` for an id of any other form.
    pub fn numbered(self) -> Option<NumberedId> {
        let id =
            NumberedId { caller: self.1 & 0xff_ffff_ffff, number: self.0 >> 16 << 4 | self.0 >> 8 & 0xf };
        (id.number > 0 && Self::from(id) == self).then_some(id)
    }

    /// Parses a UUID (RFC 9562) in upper or lower case, with or without hyphens.
    pub fn parse(text: &str) -> Option<Self> {
        let hyphens = |at: usize| matches!(at, 8 | 13 | 18 | 23);
        let digits: String = match text.len() {
            32 => text.to_owned(),
            36 if text.bytes().enumerate().all(|(at, b)| hyphens(at) == (b == b'-')) => text.replace('-', ""),
            _ => return None,
        };
        if !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
            return None;
        }
        let number = u128::from_str_radix(&digits, 16).ok()?;
        Some(Self((number >> 64) as u64, number as u64))
    }
}

/// 128 random bits that prove the ownership of a lease. Secret: there is no `Display`, and `Debug`
/// hides it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LeaseId([u8; 16]);

impl LeaseId {
    /// Creates an id from random bytes.
    pub fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// The lease id of one lock, if this is the id of several that were acquired together. All
    /// daemons must derive the same.
    pub fn for_lock(self, name: &LockName) -> Self {
        let mut context = digest::Context::new(&digest::SHA256);
        context.update(&self.0);
        context.update(name.as_str().as_bytes());
        let digest = context.finish();
        Self(*digest.as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
    }

    /// The random bytes, for storage.
    pub fn to_bytes(self) -> [u8; 16] {
        self.0
    }

    /// Parses the output of [`LeaseId::expose`]: 32 hexadecimal digits.
    pub fn parse(text: &str) -> Option<Self> {
        if text.len() != 32 || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
            return None;
        }
        Some(Self(u128::from_str_radix(text, 16).ok()?.to_be_bytes()))
    }

    /// The secret as text, for the response to its owner.
    pub fn expose(&self) -> String {
        format!("{:032x}", u128::from_be_bytes(self.0))
    }
}

impl fmt::Debug for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LeaseId(secret)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_validated() {
        assert!(LockName::parse("orders/2026 ü").is_ok());
        assert!(LockName::parse(&"x".repeat(512)).is_ok());
        assert_eq!(LockName::parse(""), Err(InvalidName::Empty));
        assert_eq!(LockName::parse(&"x".repeat(513)), Err(InvalidName::TooLong { bytes: 513, max: 512 }));
        assert_eq!(
            LockName::parse("a\u{7f}"),
            Err(InvalidName::ControlCharacter { character: 0x7f, offset: 1 })
        );
        assert_eq!(LockName::parse("a\n"), Err(InvalidName::ControlCharacter { character: 0x0a, offset: 1 }));
    }

    #[test]
    fn names_have_no_control_characters() {
        for character in "\0\t\n\u{1b}\u{7f}\u{85}\u{9f}\u{2028}\u{2029}".chars() {
            let refused = InvalidName::ControlCharacter { character: character.into(), offset: 1 };
            let text = format!("a{character}b");
            assert_eq!(LockName::parse(&text), Err(refused.clone()), "{character:?}");
            assert_eq!(Owner::parse(&text), Err(refused), "{character:?}");
        }
        for name in
            ["日本語", "עברית", "کتاب‌خانه", "👩‍💻", "naïve\u{301}", "a\u{a0}b", "❤\u{fe0f}", "a\u{202e}b"]
        {
            assert!(LockName::parse(name).is_ok(), "{name}");
        }
    }

    #[test]
    fn displayed_text_keeps_its_order() {
        let reordering =
            "\u{61c}\u{200e}\u{200f}\u{202a}\u{202b}\u{202c}\u{202d}\u{202e}\u{2066}\u{2067}\u{2068}\u{2069}";
        assert_eq!(displayed(reordering), "\u{fffd}".repeat(12));
        assert_eq!(displayed("کتاب‌خانه 👩‍💻"), "کتاب‌خانه 👩‍💻");
    }

    #[test]
    fn request_ids_are_uuids() {
        let id = RequestId(0x0123_4567_89ab_cdef, 0xfedc_ba98_7654_3210);
        for text in ["01234567-89ab-cdef-fedc-ba9876543210", "0123456789ABCDEFfedcba9876543210"] {
            assert_eq!(RequestId::parse(text), Some(id), "{text}");
        }
        for bad in ["", "1", "01234567-89ab-cdef-fedc-ba987654321", "0123456-789ab-cdef-fedc-ba9876543210"] {
            assert_eq!(RequestId::parse(bad), None, "{bad}");
        }
        assert_eq!(RequestId::parse(&"g".repeat(32)), None);
        assert_eq!(RequestId::parse(&"ü".repeat(16)), None);
    }

    #[test]
    fn lease_ids_are_parsed_but_never_logged() {
        let id = LeaseId::from_bytes([0x0f; 16]);
        assert_eq!(LeaseId::parse(&id.expose()), Some(id));
        assert!(!format!("{id:?}").contains("0f"));
        for bad in ["", "0f", &"g".repeat(32), &"+".repeat(32), &"0".repeat(33)] {
            assert_eq!(LeaseId::parse(bad), None, "{bad}");
        }
    }
}
