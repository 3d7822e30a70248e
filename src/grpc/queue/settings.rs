//! The settings of a queue in requests and answers. Their table is in the engine: [`with_queue_settings`].

use std::time::Duration;

use super::content::whole_milliseconds;
use crate::grpc::fields::{Fields, duration};
use crate::proto::v1;
use crate::queue::settings::table::{DAY, SECOND, time_or_count, with_queue_settings};
use crate::queue::{QueueOptions, QueueOptionsPatch};

macro_rules! conversions {
    ($($(#[$help:meta])* $name:ident: $type:ident = $default:expr, $check:ident($($bound:expr),*), $tag:tt, $if_absent:ident;)*) => {
        /// The settings in a request.
        pub(super) fn patch(fields: &mut Fields<'_>, request: &v1::ConfigureQueueRequest) -> Option<QueueOptionsPatch> {
            $(let $name = fields.$check(stringify!($name), request.$name.as_ref(), $($bound),*);)*
            Some(QueueOptionsPatch { $($name: $name?,)* })
        }

        /// The settings in a backup.
        pub(in crate::grpc) fn imported(fields: &mut Fields<'_>, settings: v1::QueueSettings) -> Option<QueueOptions> {
            let request = v1::ConfigureQueueRequest { queue: String::new(), $($name: settings.$name.into(),)* };
            let defaults = QueueOptions { is_paused: settings.paused, ..QueueOptions::default() };
            Some(patch(fields, &request)?.applied_to(defaults))
        }

        /// All settings of a queue. The limits of delivery and the expiry are absent while they have their default.
        pub(in crate::grpc) fn shown(options: &QueueOptions) -> v1::QueueSettings {
            let mut in_use = options.in_use();
            if options.rate_limit > 0 {
                in_use.rate_period = Some(options.rate_period);
            }
            v1::QueueSettings {
                paused: options.is_paused,
                $($name: in_use.$name.map(time_or_count!($type, duration, $type::from)).map(Into::into).unwrap_or_default(),)*
            }
        }
    };
}
with_queue_settings!(conversions);

/// The checks that only settings need. Each returns `None` if the field is invalid, `Some(None)` if it is absent.
impl Fields<'_> {
    fn limit<T: Copy + Into<i128>>(
        &mut self,
        field: &'static str,
        value: Option<&T>,
        max: T,
    ) -> Option<Option<T>> {
        let value = value.copied();
        self.count_within(field, value.map_or(0, T::into), (0, max.into())).map(|_| value)
    }

    fn period(
        &mut self,
        field: &'static str,
        value: Option<&prost_types::Duration>,
        min: Duration,
        max: Duration,
    ) -> Option<Option<Duration>> {
        Some(self.time_within(field, value, (min, max))?.map(whole_milliseconds))
    }

    fn period_or_zero(
        &mut self,
        field: &'static str,
        value: Option<&prost_types::Duration>,
        min: Duration,
        max: Duration,
    ) -> Option<Option<Duration>> {
        match value {
            Some(prost_types::Duration { seconds: 0, nanos: 0 }) => Some(Some(Duration::ZERO)),
            _ => self.period(field, value, min, max),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guide_and_python_client_have_every_setting() {
        macro_rules! names {
            ($($(#[$help:meta])* $name:ident: $type:ident = $default:expr, $check:ident $bounds:tt, $tag:tt, $if_absent:ident;)*) => {
                [$(stringify!($name)),*]
            };
        }
        let guide = include_str!("../../../docs/guides/queues.md");
        let python = include_str!("../../../clients/python/src/majorityd/_queue.py");
        for name in with_queue_settings!(names) {
            let is_row = |line: &str| line.starts_with('|') && line.contains(&format!("`{name}`"));
            assert!(guide.lines().any(is_row), "the table of settings in queues.md lacks {name}");
            assert!(python.contains(&format!(" {name}=")), "`Queue.configure` in Python lacks {name}");
        }
    }

    #[test]
    fn later_settings_are_absent_while_they_have_their_default() {
        let later = |options| {
            let shown = shown(&options);
            (shown.max_in_flight, shown.rate_limit, shown.rate_period, shown.idle_expiry)
        };
        let second = Duration::from_secs(1);
        let minute = Duration::from_secs(60);
        assert_eq!(later(QueueOptions::default()), (None, None, None, None));
        let limited = QueueOptions { rate_limit: 5, ..QueueOptions::default() };
        assert_eq!(later(limited), (None, Some(5), Some(duration(second)), None));
        let others = QueueOptions {
            max_in_flight: 2,
            rate_period: minute,
            idle_expiry: minute,
            ..QueueOptions::default()
        };
        assert_eq!(later(others), (Some(2), None, Some(duration(minute)), Some(duration(minute))));
    }
}
