//! The written forms of values, for serde.

/// Reads and writes a socket address, or `off` for `None`.
pub(super) mod listen_or_off {
    use std::net::SocketAddr;

    use serde::{Deserialize, Deserializer, Serializer, de};

    const OFF: &str = "off";

    pub fn serialize<S: Serializer>(listen: &Option<SocketAddr>, serializer: S) -> Result<S::Ok, S::Error> {
        match listen {
            Some(listen) => serializer.collect_str(listen),
            None => serializer.serialize_str(OFF),
        }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<SocketAddr>, D::Error> {
        let text = String::deserialize(deserializer)?;
        if text.is_empty() || text.eq_ignore_ascii_case(OFF) {
            return Ok(None);
        }
        let rule = "must be an IP address and a port, such as 127.0.0.1:7480 or [::1]:7481, or off";
        text.parse().map(Some).map_err(|_| de::Error::custom(rule))
    }
}

/// Reads a list, or one string separated by commas, as in an environment variable. Writes the
/// latter.
pub(super) mod text_list {
    use serde::{Deserialize, Deserializer, Serializer};

    #[derive(Deserialize)]
    #[serde(untagged, expecting = "must be a list of strings")]
    enum Either {
        Text(String),
        List(Vec<String>),
    }

    pub fn serialize<S: Serializer>(list: &[String], serializer: S) -> Result<S::Ok, S::Error> {
        match list {
            [] => serializer.serialize_none(),
            list => serializer.serialize_str(&list.join(",")),
        }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
        let list = match Either::deserialize(deserializer)? {
            Either::Text(text) => text.split(',').map(str::to_owned).collect(),
            Either::List(list) => list,
        };
        let trimmed = list.iter().map(|text| text.trim().to_owned());
        Ok(trimmed.filter(|text| !text.is_empty()).collect())
    }
}

/// Reads and writes durations such as `30s`, `1m 30s` or `500ms`.
pub(super) mod duration_text {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serializer, de};

    use crate::types::duration::duration_as_text;

    pub fn serialize<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&duration_as_text(*duration))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
        let text = String::deserialize(deserializer)?;
        let rule = "must be a duration such as 500ms, 30s or 1m 30s";
        humantime::parse_duration(&text).map_err(|_| de::Error::custom(rule))
    }
}

/// Reads a number of bytes, which may have a unit as in Kubernetes: `256Mi`, `256MiB`, `256M` or `256MB`.
pub(super) fn byte_size<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<usize, D::Error> {
    let value = <config::Value as serde::Deserialize>::deserialize(deserializer)?;
    // Like all integer settings, it may be `off` or a fraction.
    let bytes = value.clone().try_deserialize().ok().or_else(|| bytes_in(&value.into_string().ok()?));
    let rule = "must be a whole number of bytes, or a size such as 256MiB or 256MB";
    bytes.ok_or_else(|| serde::de::Error::custom(rule))
}

fn bytes_in(text: &str) -> Option<usize> {
    let text = text.trim().to_ascii_lowercase();
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let factor: usize = match unit.strip_suffix('b').unwrap_or(unit) {
        "" => 1,
        "k" => 1_000,
        "m" => 1_000_000,
        "g" => 1_000_000_000,
        "ki" => 1 << 10,
        "mi" => 1 << 20,
        "gi" => 1 << 30,
        _ => return None,
    };
    factor.checked_mul(number.trim().parse().ok()?)
}

#[cfg(test)]
mod tests {
    #[test]
    fn sizes_have_the_forms_of_integers() {
        let values: [config::Value; 5] = ["off".into(), false.into(), 7.8.into(), "1Ki".into(), (-1).into()];
        let sizes = values.map(|value| super::byte_size(value).ok());
        assert_eq!(sizes, [Some(0), Some(0), Some(8), Some(1024), None]);
    }

    #[test]
    fn sizes_may_have_a_unit() {
        let sizes =
            ["7", "256Mi", "256 MB", "1GiB", "Mi", "-1", "1x", "99999999999999G"].map(super::bytes_in);
        assert_eq!(
            sizes,
            [Some(7), Some(256 << 20), Some(256_000_000), Some(1 << 30), None, None, None, None]
        );
    }
}
