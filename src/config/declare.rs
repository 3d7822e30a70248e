//! The macros in which `settings.rs` declares each setting, and the [`Declaration`] that they make of it.

use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::types::duration::duration_as_text;

/// One setting, for validation and for the documents.
#[derive(Clone, Debug)]
pub struct Declaration {
    /// `section.key`.
    pub name: String,
    /// The lines of its help, each with a space in front. The first one is a summary.
    pub help: &'static [&'static str],
    /// The allowed values, for people; empty if the type says it all.
    pub allowed: String,
    /// A value for the sample file, in TOML, if the setting has no default.
    pub example: Option<&'static str>,
    /// Its value as written, if that is out of range.
    pub out_of_range: Option<String>,
}

/// The values of a setting.
pub(super) trait Allowed<T> {
    fn describe(&self) -> String;

    fn out_of_range(&self, _: &T) -> Option<String> {
        None
    }
}

/// Only describes them. The type or `validate.rs` checks them.
impl<T> Allowed<T> for &str {
    fn describe(&self) -> String {
        (*self).to_owned()
    }
}

impl<T, const N: usize> Allowed<T> for [&str; N] {
    fn describe(&self) -> String {
        self.map(|word| format!("`{word}`")).join(", ")
    }
}

impl Allowed<Duration> for RangeInclusive<Duration> {
    fn describe(&self) -> String {
        format!("{} to {}", duration_as_text(*self.start()), duration_as_text(*self.end()))
    }

    fn out_of_range(&self, value: &Duration) -> Option<String> {
        (!self.contains(value)).then(|| format!("{:?}", duration_as_text(*value)))
    }
}

macro_rules! number_ranges {
    ($($setting:ty: $bound:ty, $convert:expr;)*) => {$(
        impl Allowed<$setting> for RangeInclusive<$bound> {
            fn describe(&self) -> String {
                format!("{} to {}", self.start(), self.end())
            }

            fn out_of_range(&self, value: &$setting) -> Option<String> {
                Some($convert(*value)).filter(|number| !self.contains(number)).map(|number| number.to_string())
            }
        }
    )*};
}

number_ranges! {
    usize: usize, usize::from;
    u32: u32, u32::from;
    Ratio: f64, |ratio: Ratio| ratio.0;
}

/// A fraction.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Ratio(pub f64);

// NaN would break `Eq`, but it is in no range.
impl Eq for Ratio {}

/// Declares sections. A setting is its help, then `name: Type = default, allowed => example;`. The last two parts are
/// optional. `+ name: Section;` adds a section inside.
macro_rules! sections {
    ($(#[doc = $title:literal] $section:ident {
        $(#[doc = $summary:literal] $(#[doc = $help:literal])* $(#[serde($($form:tt)*)])?
            $name:ident: $type:ty = $default:expr $(, $allowed:expr)? $(=> $example:literal)?;)*
        $(+ $inner:ident: $inner_type:ty;)*
    })*) => {$(
        #[doc = $title]
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct $section {
            $(#[doc = $summary] $(#[serde($($form)*)])? pub $name: $type,)*
            $(#[doc = concat!("The section `", stringify!($inner), "`.")] pub $inner: $inner_type,)*
        }

        impl Default for $section {
            fn default() -> Self {
                Self { $($name: $default,)* $($inner: <$inner_type>::default(),)* }
            }
        }

        impl $section {
            fn declare(&self, prefix: &str, all: &mut Vec<Declaration>) {
                $(all.push(Declaration {
                    name: format!("{prefix}{}", stringify!($name)),
                    help: &[$summary $(, $help)*],
                    allowed: None $(.or(Some(Allowed::<$type>::describe(&$allowed))))? .unwrap_or_default(),
                    example: None $(.or(Some($example)))?,
                    out_of_range: None $(.or(Allowed::out_of_range(&$allowed, &self.$name)))?,
                });)*
                $(self.$inner.declare(&format!("{prefix}{}.", stringify!($inner)), all);)*
            }
        }
    )*};
}

/// Declares types whose values are fixed words, in any case. The help of their setting explains the words.
macro_rules! choices {
    ($(#[doc = $title:literal] $choice:ident { $($variant:ident = $word:literal),* })*) => {$(
        #[doc = $title]
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(try_from = "String")]
        pub enum $choice { $(#[doc = $word] #[serde(rename = $word)] $variant,)* }

        impl $choice {
            const WORDS: [&str; [$($word),*].len()] = [$($word),*];
        }

        impl TryFrom<String> for $choice {
            type Error = String;

            fn try_from(text: String) -> Result<Self, String> {
                let [others @ .., last] = Self::WORDS.map(|word| format!("{word:?}"));
                match text.to_ascii_lowercase().as_str() {
                    $($word => Ok(Self::$variant),)*
                    _ => Err(format!("must be {} or {last}", others.join(", "))),
                }
            }
        }
    )*};
}

pub(super) use {choices, sections};
