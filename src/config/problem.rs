//! [`Problems`]: what is wrong with a configuration.

use std::fmt;

/// A setting with an invalid value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// `section.key`; empty if the problem concerns the whole file.
    pub setting: String,
    /// The invalid value; `None` if it may contain a secret.
    pub value: Option<String>,
    /// The rule that it breaks, starting with a verb: "must be …".
    pub rule: String,
    /// Where the value was set; `None` for a default.
    pub origin: Option<String>,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.setting.as_str(), &self.value) {
            ("", _) => {}
            (setting, Some(value)) => write!(f, "{setting} = {value}: ")?,
            (setting, None) => write!(f, "{setting}: ")?,
        }
        f.write_str(&self.rule)?;
        match &self.origin {
            Some(origin) => write!(f, " ({origin})"),
            None => Ok(()),
        }
    }
}

/// All problems of a configuration. Displays one per line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problems(pub Vec<Problem>);

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, problem) in self.0.iter().enumerate() {
            let separator = if position == 0 { "" } else { "\n" };
            write!(f, "{separator}{problem}")?;
        }
        Ok(())
    }
}

impl std::error::Error for Problems {}
