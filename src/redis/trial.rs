//! Tries what a daemon needs of a server, for `majorityd check`. No data is changed. The server keeps one small
//! script in its cache.

use std::collections::BTreeSet;

use fred::prelude::{Client, ClientLike, LuaInterface};
use fred::types::{CustomCommand, Value};

use super::client::{self, Failure};
use crate::node::handshake::ServerRefusal;
use crate::node::plain_read::PlainRead;
use crate::node::topic::Topic;
use crate::node::{DaemonIdentity, keyspace};

/// Returns the commands in its arguments that this user may not run, and those that the server does not know. It
/// needs no permission to query ACLs. It also calls what managed services forbid in scripts, and returns the error.
const SCRIPT: &str = "#!lua flags=no-writes
local denied, unknown = {}, {}
for i = 1, #ARGV do
  local words = {}
  for word in string.gmatch(ARGV[i], '%S+') do
    words[#words + 1] = word
  end
  local is_known, is_allowed = pcall(redis.acl_check_cmd, unpack(words))
  if not is_known and redis.acl_check_cmd then
    unknown[#unknown + 1] = words[1]
  elseif is_known and not is_allowed then
    denied[#denied + 1] = ARGV[i]
  end
end
local is_done, problem = pcall(function()
  local info = redis.call('INFO', 'replication', 'stats') .. redis.call('INFO', 'memory', 'commandstats', 'cluster')
  assert(string.find(info, 'master_replid:', 1, true), 'ERR INFO has no master_replid in a script')
  cmsgpack.unpack_limit(cmsgpack.pack(redis.call('TIME'), redis.call('SCAN', 0, 'COUNT', 1)), 1)
  redis.call('MGET', '{majorityd}:none')
end)
problem = is_done and '' or tostring(type(problem) == 'table' and problem.err or problem)
return { denied, unknown, problem }";

/// A daemon serves without these, but its waiters have to poll.
const OPTIONAL: [&str; 4] = ["SUBSCRIBE", "UNSUBSCRIBE", "PUBLISH", "PUBSUB"];

/// What does not work on a server that a daemon would connect to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trial {
    /// Commands that this user may not run.
    pub denied: Vec<String>,
    /// Whether the server lacks Pub/Sub.
    pub lacks_hints: bool,
    /// The server's answer, if it refuses writes.
    pub write_refusal: Option<String>,
}

/// # Errors
/// Why no daemon can use the server.
pub(super) async fn run(client: &Client, identity: &DaemonIdentity) -> Result<Trial, Failure> {
    let no_keys = Vec::<String>::new;
    let (mut denied, mut unknown, problem): (Vec<String>, Vec<String>, String) =
        match client.eval(SCRIPT, no_keys(), needed(identity)).await {
            Err(error) if client::is_denied(&error) => (vec!["EVAL".to_owned()], Vec::new(), String::new()),
            reply => reply.map_err(|error| client::failure("EVAL", &error))?,
        };
    let lacks_hints = unknown.extract_if(.., |command| OPTIONAL.contains(&command.as_str())).count() > 0;
    unknown.dedup();
    if !unknown.is_empty() {
        return Err(Failure::Refused(ServerRefusal::Lacks(unknown.join(", "))));
    }
    // A user without the channels lacks dozens of these. The first of each command shows what is missing.
    denied.dedup_by(|next, first| {
        next.split(' ').next() == first.split(' ').next() && next.contains("majorityd:")
    });
    if !denied.is_empty() {
        return Ok(Trial { denied, lacks_hints, write_refusal: None });
    }
    if !problem.is_empty() {
        return Err(Failure::Refused(if problem.contains("not allowed from script") {
            ServerRefusal::RestrictedScripts
        } else {
            ServerRefusal::Denied { command: "a script", message: problem }
        }));
    }
    // A proxy may refuse commands that the server behind it knows.
    let digest = client::load(client, SCRIPT).await?;
    let ran = client.evalsha::<Value, _, _, _>(&digest, no_keys(), no_keys()).await;
    ran.map_err(|error| client::failure("EVALSHA", &error))?;
    let read = client::read_plain(client, &digest, &PlainRead::about(&[])).await;
    read.map_err(|error| client::failure("TIME, SCRIPT EXISTS or MGET", &error))?;
    // This key never exists.
    let unlink = CustomCommand::new_static("UNLINK", None::<u16>, false);
    let written = client.custom::<Value, _>(unlink, vec!["{majorityd}:none"]).await;
    Ok(Trial { denied, lacks_hints, write_refusal: written.err().map(|error| client::words(&error)) })
}

/// All commands that a daemon uses, each with typical arguments.
fn needed(identity: &DaemonIdentity) -> Vec<String> {
    let key = keyspace::NODE_KEY;
    let of_key = [
        "GET _",
        "MGET _",
        "STRLEN _",
        "ZRANDMEMBER _ 1",
        "SET _ x",
        "MSET _ x",
        "UNLINK _",
        "INCR _",
        "ZADD _ 0 x",
        "ZREM _ x",
        "ZCARD _",
    ];
    let of_key = of_key.into_iter().chain([
        "ZRANGE _ 0 0",
        "ZRANGEBYSCORE _ 0 0",
        "ZRANGEBYLEX _ - +",
        "ZCOUNT _ 0 0",
        "ZRANK _ x",
    ]);
    let of_key = of_key.map(|words| words.replace('_', key));
    let others = ["INFO", "PING", "TIME", "SCAN 0", "SCRIPT LOAD x", "SCRIPT EXISTS x", "EVALSHA x 0"]
        .map(str::to_owned);
    others.into_iter().chain(of_key).chain(for_hints(identity)).collect()
}

/// The commands of Pub/Sub. An ACL limits the channels of SUBSCRIBE and PUBLISH, so those come with each kind.
fn for_hints(identity: &DaemonIdentity) -> Vec<String> {
    let cluster = &identity.cluster;
    let topics = [Topic::Lock("NAME"), Topic::Key("NAME"), Topic::Prefix("NAME/"), Topic::Queue("NAME")];
    let mut channels: BTreeSet<String> =
        topics.into_iter().flat_map(Topic::channels).map(|channel| channel.full_name(cluster)).collect();
    channels.insert(keyspace::daemon_channel(cluster, identity.daemon));
    let subscribe = channels.iter().map(|channel| format!("SUBSCRIBE {channel}"));
    let publish = channels.iter().map(|channel| format!("PUBLISH {channel} x"));
    let changes = keyspace::changes_channel(cluster);
    let others = ["UNSUBSCRIBE", "PUBSUB NUMSUB"].map(|words| format!("{words} {changes}"));
    subscribe.chain(publish).chain(others).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::ProposerId;

    /// `needed` must contain every command in the scripts.
    #[test]
    fn all_commands_of_the_scripts_are_checked() {
        let identity = DaemonIdentity {
            cluster: "c".into(),
            nodes: 3,
            daemon: ProposerId(1),
            known: Default::default(),
        };
        let asked: BTreeSet<String> = needed(&identity)
            .iter()
            .map(|line| line.split(' ').next().unwrap_or_default().to_owned())
            .collect();
        let scripts = crate::node::script::batch(&identity, crate::types::ids::NodeIndex(0))
            + &crate::node::script::hello(&identity, crate::types::ids::NodeIndex(0));
        let calls = scripts.split("redis.call('").chain(scripts.split("redis.pcall('")).skip(1);
        let called: BTreeSet<String> = calls
            .filter_map(|rest| rest.split('\'').next())
            .filter(|word| word.chars().all(|c| c.is_ascii_uppercase()))
            // The scripts do without it if it is denied.
            .filter(|word| *word != "EXISTS")
            .map(str::to_owned)
            .collect();
        assert!(called.len() > 5, "{called:?}");
        assert!(called.is_subset(&asked), "{:?}", called.difference(&asked));
    }
}
