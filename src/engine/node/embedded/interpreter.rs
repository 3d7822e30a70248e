//! Runs Lua scripts as Redis does, on a [`Store`]. Each script is compiled once.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use mlua::state::{GcIncParams, GcMode};
use mlua::{Function, IntoLuaMulti, Lua, LuaOptions, LuaString, MultiValue, StdLib, Table, Value};
use parking_lot::{Mutex, MutexGuard};

use super::disk::Disk;
use super::keyspace::{Keyspace, Resp, RespReply};
use super::msgpack;

/// The data and state that commands work on.
#[derive(Default)]
pub(super) struct Store {
    pub(super) keyspace: Keyspace,
    pub(super) disk: Disk,
    /// The clock. It stands still while a script runs.
    pub(super) now_us: u64,
    /// Number of subscribers per channel.
    pub(super) subscribers: BTreeMap<Bytes, usize>,
    /// Number of times that the data was replaced by replication; part of the master_replid.
    pub(super) histories: u64,
    /// Channels and messages in the order of publishing. Delivered when the script has ended.
    pub(super) published: Vec<(Bytes, Bytes)>,
    /// What INFO says about evictions.
    pub(super) stats: Stats,
    /// Which writes are refused.
    pub(super) shortage: Shortage,
    /// Whether the script has written anything.
    pub(super) has_written: bool,
    /// Whether the script keeps its writes out of the append-only file.
    pub(super) skips_disk: bool,
}

/// The statistics of a server. A restart resets them.
#[derive(Clone, Debug, Default)]
pub struct Stats {
    /// `maxmemory_policy`; `None` for `noeviction`.
    pub policy: Option<&'static str>,
    /// `evicted_keys`.
    pub evicted: u64,
    /// Calls of CONFIG SET.
    pub changes: u64,
    /// `total_commands_processed`.
    pub commands: u64,
    /// `total_net_repl_input_bytes`. It also stands for `master_replid2`.
    pub replicated: u64,
    /// A text in INFO, and what the server shows instead.
    pub reworded: Option<(&'static str, &'static str)>,
    /// The bytes that MGET has returned to scripts. INFO does not show them.
    pub bytes_read: usize,
}

/// A resource that the server lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Shortage {
    /// Nothing: all writes work.
    #[default]
    None,
    /// The server exceeds its `maxmemory`, and does not say by how much.
    Memory,
    /// The server exceeds its `maxmemory`.
    Exceeds {
        /// `used_memory`, in bytes.
        used: u64,
        /// `maxmemory`.
        max: u64,
    },
    /// The server can't save its data to disk.
    Disk,
}

impl Shortage {
    /// The error for the first write of a script. Redis never refuses later ones.
    fn refusal(self, name: &[u8]) -> Option<&'static str> {
        match (self, name) {
            (Shortage::Memory | Shortage::Exceeds { .. }, b"SET" | b"MSET" | b"INCR" | b"ZADD") => {
                Some("OOM command not allowed when used memory > 'maxmemory'.")
            }
            (Shortage::Disk, _) => Some("MISCONF Redis is configured to save RDB snapshots, but it can't."),
            (Shortage::None | Shortage::Memory | Shortage::Exceeds { .. }, _) => None,
        }
    }
}

impl Store {
    pub(super) fn replication_id(&self) -> String {
        format!("{:040x}", self.histories)
    }

    /// The fields of INFO that the scripts read, from all sections.
    fn info(&self) -> String {
        let id = self.replication_id();
        let Stats { policy, evicted, changes, commands, replicated, reworded, .. } = self.stats;
        let mut info = format!(
            "role:master\r\nmaster_replid:{id}\r\nmaster_replid2:{replicated:040x}\r\nevicted_keys:{evicted}\r\n\
             maxmemory_policy:{}\r\ncmdstat_config|set:calls={changes}\r\ntotal_commands_processed:{commands}\r\n\
             total_net_repl_input_bytes:{replicated}\r\naof_enabled:1\r\naof_rewrites:0\r\n\
             aof_rewrite_scheduled:0\r\nunexpected_error_replies:0\r\n",
            policy.unwrap_or("noeviction")
        );
        if let Shortage::Exceeds { used, max } = self.shortage {
            info += &format!("used_memory:{used}\r\nmaxmemory:{max}\r\n");
        }
        match reworded {
            Some((usual, shown)) => info.replace(usual, shown),
            None => info,
        }
    }

    fn run(&mut self, name: &[u8], args: &[Bytes]) -> Resp {
        self.stats.commands += 1;
        if matches!(name, b"SET" | b"MSET" | b"INCR" | b"ZADD" | b"ZREM" | b"UNLINK") {
            let refusal = self.shortage.refusal(name).filter(|_| !self.has_written);
            if let Some(refusal) = refusal {
                return Err(refusal);
            }
            self.has_written = true;
            return self.write(name, args);
        }
        if name == b"MGET" {
            self.stats.bytes_read +=
                args.iter().filter_map(|key| Some(self.keyspace.string(key)?.len())).sum::<usize>();
        }
        Ok(match (name, args) {
            (b"TIME", []) => {
                let number = |number: u64| RespReply::Bytes(Bytes::from(number.to_string()));
                RespReply::Array(vec![number(self.now_us / 1_000_000), number(self.now_us % 1_000_000)])
            }
            (b"INFO", _) => RespReply::Bytes(self.info().into()),
            (b"PUBLISH", [channel, message]) => {
                self.published.push((channel.clone(), message.clone()));
                RespReply::Integer(self.listeners(channel))
            }
            (b"PUBSUB", [what, channels @ ..]) if what.as_ref() == b"NUMSUB" => {
                let row = |channel: &Bytes| {
                    [RespReply::Bytes(channel.clone()), RespReply::Integer(self.listeners(channel))]
                };
                RespReply::Array(channels.iter().flat_map(row).collect())
            }
            _ => self.keyspace.run(name, args)?,
        })
    }

    fn write(&mut self, name: &[u8], args: &[Bytes]) -> Resp {
        if self.skips_disk {
            self.disk.skip(&self.keyspace, name, args);
            return self.keyspace.run(name, args);
        }
        let reply = self.keyspace.run(name, args)?;
        self.disk.append(&self.keyspace, name, args);
        Ok(reply)
    }

    fn listeners(&self, channel: &Bytes) -> i64 {
        self.subscribers.get(channel).map_or(0, |count| *count as i64)
    }
}

/// A Lua state with the environment of Redis scripts.
pub(super) struct Interpreter {
    environment: Table,
    invoke: Function,
    compiled: BTreeMap<Box<str>, Function>,
    store: Arc<Mutex<Store>>,
    lua: Lua,
}

/// Lua collects garbage when memory has grown to this percentage of the live data.
const GC_PAUSE: i32 = 1_000;

const MEMORY: &str = "Lua fails here only without memory";

impl Interpreter {
    pub(super) fn new() -> Self {
        // Scripts must not catch panics. Redis has Lua's own pcall, too.
        let options = LuaOptions::new().catch_rust_panics(false);
        let lua =
            Lua::new_with(StdLib::STRING | StdLib::TABLE | StdLib::MATH, options).expect("safe libraries");
        // Scripts keep almost nothing alive, so late collection needs little memory and saves a
        // tenth of their time.
        lua.gc_set_mode(GcMode::Incremental(GcIncParams::default().pause(GC_PAUSE)));
        let store = Arc::new(Mutex::new(Store::default()));
        let commands = Arc::clone(&store);
        let run = lua.create_function(move |lua, args: MultiValue| run_command(lua, &commands, args));
        let replication = Arc::clone(&store);
        let skip_disk = lua.create_function(move |_, skips: bool| {
            replication.lock().skips_disk = skips;
            Ok(())
        });
        let pack = lua.create_function(|lua, values: MultiValue| {
            let mut out = Vec::new();
            for value in &values {
                msgpack::pack(&mut out, value, 0)?;
            }
            lua.create_string(out)
        });
        let unpack = lua.create_function(unpack_all);
        let unpack_limit = lua.create_function(unpack_limit);
        let (environment, invoke) = lua
            .load(include_str!("environment.lua"))
            .set_name("@environment")
            .call((
                run.expect(MEMORY),
                skip_disk.expect(MEMORY),
                pack.expect(MEMORY),
                unpack.expect(MEMORY),
                unpack_limit.expect(MEMORY),
            ))
            .expect("the environment is a valid script");
        Self { environment, invoke, compiled: BTreeMap::new(), store, lua }
    }

    pub(super) fn store(&self) -> MutexGuard<'_, Store> {
        self.store.lock()
    }

    /// Runs a script. Returns its string, or the message of the error that it raised.
    pub(super) fn run(&mut self, script: &str, keys: &[Bytes], args: &[Bytes]) -> Result<Bytes, String> {
        let function = self.compile(script)?;
        for (name, texts) in [("KEYS", keys), ("ARGV", args)] {
            self.set_list(name, texts).expect(MEMORY);
        }
        let (done, result): (bool, Value) = self.invoke.call(function).map_err(|error| error.to_string())?;
        match (done, result) {
            (true, Value::String(bytes)) => Ok(Bytes::copy_from_slice(&bytes.as_bytes())),
            (true, other) => Err(format!("the script returned a {}", other.type_name())),
            (false, Value::String(message)) => Err(message.to_string_lossy()),
            (false, other) => Err(format!("the script raised a {}", other.type_name())),
        }
    }

    fn set_list(&self, name: &str, texts: &[Bytes]) -> mlua::Result<()> {
        let list = self.lua.create_table_with_capacity(texts.len(), 0)?;
        for (text, at) in texts.iter().zip(1..) {
            list.raw_set(at, self.lua.create_string(text)?)?;
        }
        self.environment.raw_set(name, list)
    }

    fn compile(&mut self, script: &str) -> Result<Function, String> {
        if let Some(function) = self.compiled.get(script) {
            return Ok(function.clone());
        }
        let chunk = self.lua.load(script).set_name("@user_script").set_environment(self.environment.clone());
        let function = chunk.into_function().map_err(|error| error.to_string())?;
        self.compiled.insert(script.into(), function.clone());
        Ok(function)
    }
}

/// Implements `redis.pcall`. The scripts write the names of commands in upper case.
fn run_command(lua: &Lua, store: &Mutex<Store>, args: MultiValue) -> mlua::Result<Value> {
    let words: Option<Vec<_>> = args.iter().map(word).collect();
    let reply = match words.as_deref() {
        None => Err("ERR Lua redis lib command arguments must be strings or integers"),
        Some([]) => Err("ERR Please specify at least one argument for this redis.call() call"),
        Some([name, args @ ..]) => store.lock().run(name, args),
    };
    match reply {
        Ok(reply) => to_lua(lua, reply),
        Err(message) => lua.create_table_from([("err", message)]).map(Value::Table),
    }
}

/// Converts an argument to the bytes that the command gets.
fn word(arg: &Value) -> Option<Bytes> {
    match arg {
        Value::String(text) => Some(Bytes::copy_from_slice(&text.as_bytes())),
        Value::Integer(number) => Some(Bytes::from(number.to_string())),
        Value::Number(number) => Some(Bytes::from(number.to_string())),
        _ => None,
    }
}

/// Converts a reply to the value that a script gets.
fn to_lua(lua: &Lua, reply: RespReply) -> mlua::Result<Value> {
    Ok(match reply {
        RespReply::Nil => Value::Boolean(false),
        RespReply::Status(text) => Value::Table(lua.create_table_from([("ok", text)])?),
        RespReply::Integer(number) => Value::Number(number as f64),
        RespReply::Bytes(bytes) => Value::String(lua.create_string(&bytes)?),
        RespReply::Array(replies) => {
            let array = lua.create_table_with_capacity(replies.len(), 0)?;
            for (index, reply) in replies.into_iter().enumerate() {
                array.raw_set(index + 1, to_lua(lua, reply)?)?;
            }
            Value::Table(array)
        }
    })
}

/// Returns `false` and all values in the input, or an error message.
fn unpack_all(lua: &Lua, input: LuaString) -> mlua::Result<MultiValue> {
    let bytes = input.as_bytes();
    Ok(match unpack_some(lua, &bytes, usize::MAX) {
        Ok((values, _)) => values,
        Err(bad) => bad.into_lua_multi(lua)?,
    })
}

/// Like [`unpack_all`], but with at most `limit` values from an offset on. After `false` comes the
/// position of the rest, or -1 if there is none.
fn unpack_limit(lua: &Lua, (input, limit, offset): (LuaString, usize, usize)) -> mlua::Result<MultiValue> {
    let bytes = input.as_bytes();
    let Some(from) = bytes.get(offset..) else {
        return "Start offset greater than input length.".into_lua_multi(lua);
    };
    let (mut values, rest) = match unpack_some(lua, from, limit) {
        Ok(unpacked) => unpacked,
        Err(bad) => return bad.into_lua_multi(lua),
    };
    let rest = if rest.is_empty() { -1.0 } else { (bytes.len() - rest.len()) as f64 };
    // Insert the position between `false` and the values.
    values.pop_front();
    values.push_front(Value::Number(rest));
    values.push_front(Value::Boolean(false));
    Ok(values)
}

/// Returns `false` and at most `limit` values, and the rest of the input.
fn unpack_some<'a>(
    lua: &'a Lua,
    mut rest: &'a [u8],
    limit: usize,
) -> Result<(MultiValue, &'a [u8]), &'static str> {
    let mut values = MultiValue::new();
    values.push_back(Value::Boolean(false));
    while !rest.is_empty() && values.len() <= limit {
        let (value, left) = msgpack::unpack(lua, rest)?;
        values.push_back(value);
        rest = left;
    }
    Ok((values, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(script: &str) -> Result<Bytes, String> {
        Interpreter::new().run(script, &["key".into()], &["argument".into()])
    }

    #[test]
    fn scripts_have_arguments_but_no_globals() {
        assert_eq!(run("return KEYS[1] .. ARGV[1]"), Ok(Bytes::from("keyargument")));
        assert_eq!(run("x = 1"), Err("user_script:1: Attempt to modify a readonly table".into()));
        let unknown = "user_script:2: Script attempted to access nonexistent global variable 'print'";
        assert_eq!(run("\nreturn print"), Err(unknown.into()));
    }

    #[test]
    fn call_raises_what_pcall_returns() {
        let set = "redis.call('ZADD', 'set', 0, 'x') ";
        let wrong = "WRONGTYPE Operation against a key holding the wrong kind of value";
        assert_eq!(run(&format!("{set} redis.call('GET', 'set')")), Err(wrong.into()));
        assert_eq!(run(&format!("{set} return redis.pcall('GET', 'set').err")), Ok(wrong.into()));
        let caught = "local ok, raised = pcall(redis.call, 'GET', 'set') return raised.err";
        assert_eq!(run(&format!("{set} {caught}")), Ok(wrong.into()));
        assert_eq!(run("return tostring(redis.call('GET', 'nothing'))"), Ok("false".into()));
        assert_eq!(run("return redis.call('SET', 'x', 'y').ok"), Ok("OK".into()));
        assert!(run("return redis.call('DEL', 'x')").unwrap_err().contains("Unknown Redis command"));
    }

    #[test]
    fn invalid_messagepack_names_the_line_in_the_script() {
        let missing = "user_script:2: Missing bytes in input.";
        assert_eq!(run("\nlocal x = cmsgpack.unpack('\\146\\1')"), Err(missing.into()));
        let bad = "user_script:1: Bad data format in input.";
        assert_eq!(run("local x = cmsgpack.unpack('\\193')"), Err(bad.into()));
        assert_eq!(run("local x = cmsgpack.unpack_limit('\\1\\193', 2, 0)"), Err(bad.into()));
    }

    #[test]
    fn unpack_limit_takes_offset_and_count() {
        let list = |call: &str| run(&format!("local t = {{ {call} }} return table.concat(t, ' ')"));
        assert_eq!(list("cmsgpack.unpack('\\1\\2\\3')"), Ok("1 2 3".into()));
        assert_eq!(list("cmsgpack.unpack_limit('\\1\\2\\3', 2, 0)"), Ok("2 1 2".into()));
        assert_eq!(list("cmsgpack.unpack_limit('\\1\\2\\3', 2, 1)"), Ok("-1 2 3".into()));
        assert_eq!(list("cmsgpack.unpack_limit('\\1\\2\\3', 9, 1)"), Ok("-1 2 3".into()));
        assert!(list("cmsgpack.unpack_limit('\\1', 1, 2)").unwrap_err().contains("greater than input"));
    }
}
