//! The data of an embedded server, with the few Redis commands that the scripts use.
//!
//! A plain value: it can be cloned as a snapshot, compared and restored. Everything is ordered, so
//! that the same commands always give the same bytes. Scores of sorted sets are integers, as in
//! [`crate::node::keyspace`].

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::ops::{Bound, RangeBounds};
use std::str::FromStr;

use bytes::Bytes;

use super::sorted_set::SortedSet;

/// The value of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoredValue {
    /// A string.
    Bytes(Bytes),
    /// A sorted set.
    Sorted(SortedSet),
}

/// All keys of one server, in byte order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Keyspace {
    entries: BTreeMap<Bytes, StoredValue>,
}

/// A command's reply, as in RESP2.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum RespReply {
    Nil,
    Status(&'static str),
    Integer(i64),
    Bytes(Bytes),
    Array(Vec<RespReply>),
}

/// An error reply is its message.
pub(super) type Resp<T = RespReply> = Result<T, &'static str>;

const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

impl Keyspace {
    /// Returns the value of a key.
    pub fn get(&self, key: &[u8]) -> Option<&StoredValue> {
        self.entries.get(key)
    }

    /// The string of a key. Other types count as missing, as for MGET.
    pub(super) fn string(&self, key: &[u8]) -> Option<Bytes> {
        self.checked_string(key).ok().flatten().cloned()
    }

    /// Sets the value of a key.
    pub fn insert(&mut self, key: impl Into<Bytes>, entry: StoredValue) {
        self.entries.insert(key.into(), entry);
    }

    /// Deletes a key. Returns whether it existed.
    pub fn remove(&mut self, key: &[u8]) -> bool {
        self.entries.remove(key).is_some()
    }

    /// All keys and values, in byte order.
    pub fn iter(&self) -> impl Iterator<Item = (&Bytes, &StoredValue)> {
        self.entries.iter()
    }

    /// Number of keys.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Runs a command that only works on data.
    pub(super) fn run(&mut self, name: &[u8], args: &[Bytes]) -> Resp {
        let count = |count: usize| RespReply::Integer(count as i64);
        let string = |found: Option<Bytes>| found.map_or(RespReply::Nil, RespReply::Bytes);
        Ok(match (name, args) {
            (b"GET", [key]) => string(self.checked_string(key)?.cloned()),
            (b"MGET", [_, ..]) => RespReply::Array(args.iter().map(|key| string(self.string(key))).collect()),
            (b"STRLEN", [key]) => count(self.checked_string(key)?.map_or(0, Bytes::len)),
            (b"EXISTS", [_, ..]) => count(args.iter().filter(|key| self.get(key).is_some()).count()),
            (b"SET", [key, _, nx]) if nx == "NX" && self.get(key).is_some() => RespReply::Nil,
            (b"SET", [_, _, nx]) if nx == "NX" => self.set(&args[..2]),
            (b"SET", [_, _]) => self.set(args),
            (b"MSET", [_, ..]) if args.len().is_multiple_of(2) => self.set(args),
            (b"UNLINK", [_, ..]) => count(args.iter().filter(|key| self.remove(key)).count()),
            (b"INCR", [key]) => {
                let new = self.checked_string(key)?.map_or(Ok(0), |old| integer::<i64>(old))? + 1;
                self.insert(key.clone(), StoredValue::Bytes(new.to_string().into()));
                RespReply::Integer(new)
            }
            (b"SCAN", [cursor, matching, pattern, counting, most])
                if matching == "MATCH" && counting == "COUNT" =>
            {
                self.scan(cursor, pattern, integer(most)?)?
            }
            (b"ZADD", [key, option, rows @ ..]) if option == "LT" => count(self.add_names(key, rows, true)?),
            (b"ZADD", [key, rows @ ..]) => count(self.add_names(key, rows, false)?),
            (b"ZREM", [key, _, ..]) => count(self.remove_names(key, &args[1..])?),
            (b"ZCARD", [key]) => count(self.sorted(key)?.map_or(0, SortedSet::len)),
            (b"ZCOUNT", [key, min, max]) => count(self.by_score(key, min, max)?.count()),
            (b"ZRANK", [key, name]) => {
                self.members(key)?.position(|(_, known)| known == name).map_or(RespReply::Nil, count)
            }
            // Redis returns random members. Scripts only rely on the number.
            (b"ZRANDMEMBER", [key, most]) => rows_of(self.members(key)?.take(integer(most)?), &[])?,
            (b"ZRANGE", [key, first, last, options @ ..]) => {
                let up_to_last = self.members(key)?.take(integer::<usize>(last)? + 1);
                rows_of(up_to_last.skip(integer(first)?), options)?
            }
            (b"ZRANGEBYSCORE", [key, min, max, options @ .., limit, offset, most]) if limit == "LIMIT" => {
                rows_of(self.by_score(key, min, max)?.skip(integer(offset)?).take(integer(most)?), options)?
            }
            (b"ZRANGEBYLEX", [key, min, max, limit, offset, most]) if limit == "LIMIT" => {
                // A negative count means all.
                let most = usize::try_from(integer::<i64>(most)?).unwrap_or(usize::MAX);
                rows_of(
                    self.by_name(key, min, max)?.skip(integer(offset)?).take(most).map(|name| (0, name)),
                    &[],
                )?
            }
            _ => return Err("ERR Unknown Redis command called from script, or wrong number of args"),
        })
    }

    fn checked_string(&self, key: &[u8]) -> Resp<Option<&Bytes>> {
        match self.entries.get(key) {
            None => Ok(None),
            Some(StoredValue::Bytes(bytes)) => Ok(Some(bytes)),
            Some(StoredValue::Sorted(_)) => Err(WRONG_TYPE),
        }
    }

    /// Stores keys, each followed by its value.
    fn set(&mut self, pairs: &[Bytes]) -> RespReply {
        for [key, value] in pairs.as_chunks().0 {
            self.insert(key.clone(), StoredValue::Bytes(value.clone()));
        }
        RespReply::Status("OK")
    }

    /// Returns keys that match a prefix pattern (`PREFIX*`), in byte order. Redis returns them in
    /// another order, with numbers as cursors. Scripts only rely on the cursor `0` at the start and
    /// at the end.
    fn scan(&self, cursor: &[u8], pattern: &[u8], count: NonZeroUsize) -> Resp {
        let prefix = pattern.strip_suffix(b"*").ok_or("ERR only prefixes are known here")?;
        let after = match cursor {
            b"0" => Bound::Unbounded,
            [b'k', key @ ..] => Bound::Excluded(Bytes::copy_from_slice(key)),
            _ => return Err("ERR invalid cursor"),
        };
        // As in Redis, the count limits the keys that are examined, not the matches.
        let looked_at: Vec<&Bytes> =
            self.entries.range((after, Bound::Unbounded)).map(|(key, _)| key).take(count.get()).collect();
        let next = match looked_at.last() {
            Some(last) if looked_at.len() == count.get() => Bytes::from([b"k", last.as_ref()].concat()),
            _ => Bytes::from_static(b"0"),
        };
        let shown =
            looked_at.into_iter().filter(|key| key.starts_with(prefix)).cloned().map(RespReply::Bytes);
        Ok(RespReply::Array(vec![RespReply::Bytes(next), RespReply::Array(shown.collect())]))
    }

    /// Adds scores, each followed by a name. Returns the number of new names.
    fn add_names(&mut self, key: &Bytes, rows: &[Bytes], only_lowers: bool) -> Resp<usize> {
        if rows.is_empty() || !rows.len().is_multiple_of(2) {
            return Err("ERR syntax error");
        }
        let rows = rows.as_chunks().0.iter().map(|[score, member]| Ok((member.clone(), integer(score)?)));
        let rows: Vec<_> = rows.collect::<Resp<_>>()?;
        let entry =
            self.entries.entry(key.clone()).or_insert_with(|| StoredValue::Sorted(SortedSet::default()));
        let StoredValue::Sorted(set) = entry else { return Err(WRONG_TYPE) };
        let add = |(name, score): (Bytes, i64)| {
            let stays = only_lowers && set.score(&name).is_some_and(|old| old <= score);
            usize::from(!stays && set.insert(name, score))
        };
        Ok(rows.into_iter().map(add).sum())
    }

    fn remove_names(&mut self, key: &[u8], names: &[Bytes]) -> Resp<usize> {
        let Some(entry) = self.entries.get_mut(key) else { return Ok(0) };
        let StoredValue::Sorted(set) = entry else { return Err(WRONG_TYPE) };
        let removed = names.iter().filter(|name| set.remove(name)).count();
        // Redis deletes empty sets.
        if set.is_empty() {
            self.entries.remove(key);
        }
        Ok(removed)
    }

    /// The sorted set of a key; `None` if the key does not exist.
    fn sorted(&self, key: &[u8]) -> Resp<Option<&SortedSet>> {
        match self.entries.get(key) {
            None => Ok(None),
            Some(StoredValue::Sorted(set)) => Ok(Some(set)),
            Some(StoredValue::Bytes(_)) => Err(WRONG_TYPE),
        }
    }

    /// Scores and names, sorted by score.
    fn members(&self, key: &[u8]) -> Resp<impl Iterator<Item = (i64, &Bytes)>> {
        Ok(self.sorted(key)?.into_iter().flat_map(SortedSet::iter))
    }

    /// The members between two bounds: `-inf`, `+inf`, `SCORE`, or `(SCORE` to exclude it.
    fn by_score(&self, key: &[u8], min: &[u8], max: &[u8]) -> Resp<impl Iterator<Item = (i64, &Bytes)>> {
        let bound = |text: &[u8]| match text {
            b"-inf" | b"+inf" => Ok(Bound::Unbounded),
            [b'(', score @ ..] => integer::<i64>(score).map(Bound::Excluded),
            score => integer(score).map(Bound::Included),
        };
        let range = (bound(min)?, bound(max)?);
        let from_min =
            self.members(key)?.skip_while(move |(score, _)| !(range.0, Bound::Unbounded).contains(score));
        Ok(from_min.take_while(move |(score, _)| range.contains(score)))
    }

    /// The names between two bounds: `-`, `+`, `[NAME`, or `(NAME` to exclude it. Only meaningful if all
    /// scores are the same.
    fn by_name(&self, key: &[u8], min: &Bytes, max: &Bytes) -> Resp<impl Iterator<Item = &Bytes>> {
        let bound = |text: &Bytes| match text[..] {
            [b'-' | b'+'] => Ok(Bound::Unbounded),
            [b'[', ..] => Ok(Bound::Included(text.slice(1..))),
            [b'(', ..] => Ok(Bound::Excluded(text.slice(1..))),
            _ => Err("ERR min or max not valid string range item"),
        };
        let range = (bound(min)?, bound(max)?);
        let set = self.sorted(key)?.filter(|_| min != "+" && max != "-");
        Ok(set.into_iter().flat_map(SortedSet::names).filter(move |name| range.contains(*name)))
    }
}

/// Members, and their scores if the options ask for them.
fn rows_of<'a>(members: impl Iterator<Item = (i64, &'a Bytes)>, options: &[Bytes]) -> Resp {
    if options.iter().any(|option| option != "WITHSCORES") {
        return Err("ERR syntax error");
    }
    let rows = members.flat_map(|(score, name)| {
        let score = options.first().map(|_| Bytes::from(score.to_string()));
        std::iter::once(name.clone()).chain(score)
    });
    Ok(RespReply::Array(rows.map(RespReply::Bytes).collect()))
}

fn integer<T: FromStr>(text: &[u8]) -> Resp<T> {
    let number = std::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    number.ok_or("ERR value is not an integer or out of range")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(keyspace: &mut Keyspace, words: &[&str]) -> Resp {
        let args: Vec<Bytes> = words[1..].iter().map(|word| Bytes::from(word.to_string())).collect();
        keyspace.run(words[0].as_bytes(), &args)
    }

    fn names(names: &[&str]) -> Resp {
        Ok(RespReply::Array(
            names.iter().map(|name| RespReply::Bytes(Bytes::from(name.to_string()))).collect(),
        ))
    }

    #[test]
    fn names_are_sorted_and_empty_sets_vanish() {
        let mut keyspace = Keyspace::default();
        for name in ["b", "a", "a/1", "c"] {
            assert_eq!(run(&mut keyspace, &["ZADD", "set", "0", name]), Ok(RespReply::Integer(1)));
        }
        assert_eq!(run(&mut keyspace, &["ZADD", "set", "0", "a"]), Ok(RespReply::Integer(0)));
        let mut range =
            |min, max, count| run(&mut keyspace, &["ZRANGEBYLEX", "set", min, max, "LIMIT", "0", count]);
        assert_eq!(range("-", "+", "-1"), names(&["a", "a/1", "b", "c"]));
        assert_eq!(range("[a", "(b", "10"), names(&["a", "a/1"]));
        assert_eq!(range("(a", "[b", "1"), names(&["a/1"]));
        assert_eq!(range("+", "-", "10"), names(&[]));
        assert!(range("a", "b", "10").is_err());
        for name in ["b", "a", "a/1", "c"] {
            assert_eq!(run(&mut keyspace, &["ZREM", "set", name]), Ok(RespReply::Integer(1)));
        }
        assert!(keyspace.is_empty());
    }

    #[test]
    fn exists_counts_every_given_key() {
        let mut keyspace = Keyspace::default();
        run(&mut keyspace, &["SET", "string", "x"]).unwrap();
        run(&mut keyspace, &["ZADD", "set", "0", "x"]).unwrap();
        assert_eq!(
            run(&mut keyspace, &["EXISTS", "string", "none", "set", "set"]),
            Ok(RespReply::Integer(3))
        );
        assert_eq!(run(&mut keyspace, &["EXISTS", "none"]), Ok(RespReply::Integer(0)));
        assert!(run(&mut keyspace, &["EXISTS"]).is_err());
    }

    #[test]
    fn ranges_are_sorted_by_score_then_name() {
        let mut keyspace = Keyspace::default();
        for (score, name) in [("20", "late"), ("10", "b"), ("10", "a"), ("0", "first")] {
            assert_eq!(run(&mut keyspace, &["ZADD", "set", score, name]), Ok(RespReply::Integer(1)));
        }
        assert_eq!(run(&mut keyspace, &["ZRANGE", "set", "0", "2"]), names(&["first", "a", "b"]));
        assert_eq!(run(&mut keyspace, &["ZRANGE", "set", "1", "1", "WITHSCORES"]), names(&["a", "10"]));
        assert_eq!(run(&mut keyspace, &["ZRANGE", "set", "4", "9"]), names(&[]));
        assert_eq!(run(&mut keyspace, &["ZRANGE", "none", "0", "9"]), names(&[]));
        let mut below =
            |max, count| run(&mut keyspace, &["ZRANGEBYSCORE", "set", "-inf", max, "LIMIT", "0", count]);
        assert_eq!(below("(20", "9"), names(&["first", "a", "b"]));
        assert_eq!(below("(10", "9"), names(&["first"]));
        assert_eq!(below("(21", "2"), names(&["first", "a"]));
        for (min, max, count) in
            [("-inf", "+inf", 4), ("(0", "+inf", 3), ("-inf", "10", 3), ("10", "(20", 2), ("(20", "+inf", 0)]
        {
            let counted = run(&mut keyspace, &["ZCOUNT", "set", min, max]);
            assert_eq!(counted, Ok(RespReply::Integer(count)), "{min} to {max}");
        }
        assert_eq!(run(&mut keyspace, &["ZRANK", "set", "b"]), Ok(RespReply::Integer(2)));
        assert_eq!(run(&mut keyspace, &["ZRANK", "set", "none"]), Ok(RespReply::Nil));
        assert_eq!(run(&mut keyspace, &["ZADD", "set", "30", "first"]), Ok(RespReply::Integer(0)));
        assert_eq!(run(&mut keyspace, &["ZRANGE", "set", "0", "0"]), names(&["a"]));
        assert_eq!(run(&mut keyspace, &["ZCARD", "set"]), Ok(RespReply::Integer(4)));
        run(&mut keyspace, &["ZADD", "set", "LT", "40", "a", "5", "late", "9", "new"]).unwrap();
        assert_eq!(run(&mut keyspace, &["ZRANGE", "set", "0", "2"]), names(&["late", "new", "a"]));
        assert!(run(&mut keyspace, &["ZADD", "set", "1.5", "x"]).is_err());
    }

    #[test]
    fn scan_continues_at_its_cursor() {
        let mut keyspace = Keyspace::default();
        for key in ["a", "p:1", "p:2", "p:4", "z"] {
            run(&mut keyspace, &["SET", key, "x"]).unwrap();
        }
        let scan = |keyspace: &mut Keyspace, cursor: &str, count| {
            let reply = run(keyspace, &["SCAN", cursor, "MATCH", "p:*", "COUNT", count]);
            let Ok(RespReply::Array(reply)) = reply else { panic!("{reply:?}") };
            let RespReply::Bytes(cursor) = &reply[0] else { panic!("{reply:?}") };
            (String::from_utf8_lossy(cursor).into_owned(), Ok(reply[1].clone()))
        };
        assert_eq!(scan(&mut keyspace, "0", "100"), ("0".into(), names(&["p:1", "p:2", "p:4"])));
        let (cursor, shown) = scan(&mut keyspace, "0", "2");
        assert_eq!(shown, names(&["p:1"]));
        // Keys may be deleted and added between two calls, including the one at the cursor.
        keyspace.remove(b"p:1");
        run(&mut keyspace, &["SET", "p:3", "x"]).unwrap();
        let (cursor, shown) = scan(&mut keyspace, &cursor, "3");
        assert_eq!(shown, names(&["p:2", "p:3", "p:4"]));
        assert_eq!(scan(&mut keyspace, &cursor, "3"), ("0".into(), names(&[])));
        for bad in [["0", "MATCH", "p:*", "COUNT", "0"], ["5", "MATCH", "p:*", "COUNT", "1"]] {
            assert!(run(&mut keyspace, &[&["SCAN"][..], &bad].concat()).is_err());
        }
    }

    #[test]
    fn wrong_type_is_refused() {
        let mut keyspace = Keyspace::default();
        run(&mut keyspace, &["SET", "string", "x"]).unwrap();
        run(&mut keyspace, &["ZADD", "set", "0", "x"]).unwrap();
        assert_eq!(run(&mut keyspace, &["GET", "set"]), Err(WRONG_TYPE));
        assert_eq!(run(&mut keyspace, &["ZADD", "string", "0", "x"]), Err(WRONG_TYPE));
        assert_eq!(run(&mut keyspace, &["ZREM", "string", "x"]), Err(WRONG_TYPE));
        assert_eq!(run(&mut keyspace, &["SET", "set", "x"]), Ok(RespReply::Status("OK")));
    }
}
