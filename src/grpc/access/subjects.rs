//! Says for the audit log what a request is about, besides its names. The rest of a request may be secret.

use crate::client::from_proto;
use crate::config::NodeAddress;
use crate::proto::v1;
use crate::telemetry::audit::items;
use crate::types::duration::duration_as_text;

pub fn cancel(request: &v1::CancelRequest) -> String {
    format!("{}{}", if request.even_if_leased { "even if leased, " } else { "" }, items(&request.ids))
}

/// The number of items that were cancelled for certain.
pub fn cancelled(answer: &v1::CancelResponse) -> Option<u64> {
    let is_changed = |it: &&v1::ItemResult| matches!(it.result, Some(v1::item_result::Result::Found(found)) if found.changed);
    Some(answer.results.iter().filter(is_changed).count() as u64)
}

pub fn redrive(request: &v1::RedriveRequest) -> String {
    if request.all { "all dead items".to_owned() } else { items(&request.ids) }
}

pub fn purge(request: &v1::PurgeRequest) -> String {
    let name = |state: v1::ItemState| state.as_str_name().trim_start_matches("ITEM_STATE_").to_lowercase();
    let states = Vec::from_iter(request.states().map(name).collect::<std::collections::BTreeSet<_>>());
    if states.is_empty() { "no state".to_owned() } else { format!("all {} items", states.join(", ")) }
}

pub fn configure(request: &v1::ConfigureQueueRequest) -> String {
    macro_rules! settings {
        ($($length:ident),*; $($number:ident),*) => {{
            let v1::ConfigureQueueRequest { queue: _, $($length,)* $($number),* } = request;
            given([
                $((stringify!($length), $length.map(length)),)*
                $((stringify!($number), $number.map(|number| number.to_string()))),*
            ])
        }};
    }
    settings!(
        lease_ttl, backoff_min, backoff_max, done_retention, rate_period, idle_expiry;
        max_attempts, max_items, max_in_flight, rate_limit
    )
}

pub fn schedule(request: &v1::PutScheduleRequest) -> String {
    let text = |text: &str| (!text.is_empty()).then(|| format!("{text:?}"));
    given([
        ("cron", text(&request.cron)),
        ("zone", text(&request.zone)),
        ("every", request.every.map(length)),
    ])
}

/// An address may have a password.
pub fn resize(request: &v1::ResizeClusterRequest) -> String {
    let server = |text: &str| {
        let location = NodeAddress::parse(text).map(|address| address.location());
        (!text.is_empty()).then(|| location.unwrap_or_else(|_| "an invalid address".to_owned()))
    };
    given([("add", server(&request.add)), ("remove", server(&request.remove))])
}

pub fn import(request: &v1::ImportRequest) -> String {
    let overwrite = if request.overwrite { "replacing" } else { "keeping" };
    format!("{} record(s), {overwrite} existing ones", request.records.len())
}

fn length(length: prost_types::Duration) -> String {
    duration_as_text(from_proto(Some(length)))
}

fn given<const N: usize>(fields: [(&str, Option<String>); N]) -> String {
    Vec::from_iter(fields.into_iter().filter_map(|(name, value)| Some(format!("{name} {}", value?))))
        .join(", ")
}
