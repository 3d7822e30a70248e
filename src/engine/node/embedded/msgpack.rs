//! `cmsgpack.pack` and `cmsgpack.unpack`, byte for byte as in Redis (lua_cmsgpack).
//!
//! Integral numbers are packed as integers, others as 32-bit floats if that is exact. Strings are
//! always `str`, never `bin`. A table with the keys 1 to n is an array, and so is an empty one.
//! Values nested deeper than 16 levels become nil.

use mlua::{Lua, Table, Value};
use rmp::encode;

const NESTING_MAX: usize = 16;
const FITS: &str = "writing to memory does not fail";

// Why a string can't be unpacked, in the words of lua_cmsgpack.
const MISSING: &str = "Missing bytes in input.";
const BAD_FORMAT: &str = "Bad data format in input.";
/// A map has nil or NaN as a key, which a Lua table can't have.
const BAD_KEY: &str = "table index is nil";
const NO_MEMORY: &str = "not enough memory";

type Read<T> = Result<T, &'static str>;

/// Appends one value.
pub(super) fn pack(out: &mut Vec<u8>, value: &Value, level: usize) -> mlua::Result<()> {
    match value {
        Value::String(text) => {
            let bytes = text.as_bytes();
            encode::write_str_len(out, bytes.len() as u32).expect(FITS);
            out.extend_from_slice(&bytes);
        }
        Value::Boolean(truth) => out.push(if *truth { 0xc3 } else { 0xc2 }),
        Value::Integer(number) => _ = encode::write_sint(out, *number).expect(FITS),
        Value::Number(number) => pack_number(out, *number),
        Value::Table(table) if level < NESTING_MAX => pack_table(out, table, level + 1)?,
        _ => out.push(0xc0),
    }
    Ok(())
}

fn pack_number(out: &mut Vec<u8>, number: f64) {
    // The range of i64 as doubles. The upper bound itself does not fit.
    if (-9_223_372_036_854_775_808.0..9_223_372_036_854_775_808.0).contains(&number) && number.fract() == 0.0
    {
        encode::write_sint(out, number as i64).expect(FITS);
    } else if f64::from(number as f32) == number {
        encode::write_f32(out, number as f32).expect(FITS);
    } else {
        encode::write_f64(out, number).expect(FITS);
    }
}

fn pack_table(out: &mut Vec<u8>, table: &Table, level: usize) -> mlua::Result<()> {
    let mut fields = Vec::with_capacity(table.raw_len());
    table.for_each(|key: Value, value: Value| {
        fields.push((key, value));
        Ok(())
    })?;
    let index_of = |key: &Value| key.as_number().or(key.as_integer().map(|index| index as f64));
    let is_index = |index: f64| index.fract() == 0.0 && (1.0..=fields.len() as f64).contains(&index);
    if fields.iter().all(|(key, _)| index_of(key).is_some_and(is_index)) {
        fields.sort_by_key(|(key, _)| index_of(key).map(|index| index as usize));
        encode::write_array_len(out, fields.len() as u32).expect(FITS);
        return fields.iter().try_for_each(|(_, value)| pack(out, value, level));
    }
    encode::write_map_len(out, fields.len() as u32).expect(FITS);
    fields.iter().flat_map(|(key, value)| [key, value]).try_for_each(|value| pack(out, value, level))
}

/// Reads one value. Returns it with the rest of the input.
pub(super) fn unpack<'a>(lua: &'a Lua, input: &'a [u8]) -> Read<(Value, &'a [u8])> {
    let mut reader = Reader { lua, input };
    Ok((reader.value()?, reader.input))
}

struct Reader<'a> {
    lua: &'a Lua,
    input: &'a [u8],
}

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Read<&'a [u8]> {
        let (taken, rest) = self.input.split_at_checked(length).ok_or(MISSING)?;
        self.input = rest;
        Ok(taken)
    }

    fn unsigned(&mut self, bytes: usize) -> Read<u64> {
        Ok(self.take(bytes)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn signed(&mut self, bytes: usize) -> Read<i64> {
        let unused = 64 - 8 * bytes as u32;
        Ok((self.unsigned(bytes)? as i64) << unused >> unused)
    }

    fn value(&mut self) -> Read<Value> {
        let first = self.take(1)?[0];
        let number = |number: Read<u64>| number.map(|number| Value::Number(number as f64));
        let negative = |number: Read<i64>| number.map(|number| Value::Number(number as f64));
        match first {
            0x00..=0x7f => number(Ok(first.into())),
            0x80..=0x8f => self.map((first & 0x0f).into()),
            0x90..=0x9f => self.array((first & 0x0f).into()),
            0xa0..=0xbf => self.string((first & 0x1f).into()),
            0xc0 => Ok(Value::Nil),
            0xc2 | 0xc3 => Ok(Value::Boolean(first == 0xc3)),
            0xca => self.unsigned(4).map(|bits| Value::Number(f32::from_bits(bits as u32).into())),
            0xcb => self.unsigned(8).map(|bits| Value::Number(f64::from_bits(bits))),
            0xcc..=0xcf => number(self.unsigned(1 << (first - 0xcc))),
            0xd0..=0xd3 => negative(self.signed(1 << (first - 0xd0))),
            0xd9..=0xdb => self.long(1 << (first - 0xd9), Self::string),
            0xdc | 0xdd => self.long(2 << (first - 0xdc), Self::array),
            0xde | 0xdf => self.long(2 << (first - 0xde), Self::map),
            0xe0..=0xff => negative(Ok((first as i8).into())),
            // lua_cmsgpack knows neither `bin` nor extensions.
            0xc1 | 0xc4..=0xc9 | 0xd4..=0xd8 => Err(BAD_FORMAT),
        }
    }

    fn long(&mut self, bytes: usize, read: fn(&mut Self, usize) -> Read<Value>) -> Read<Value> {
        let length = self.unsigned(bytes)? as usize;
        read(self, length)
    }

    fn string(&mut self, length: usize) -> Read<Value> {
        let bytes = self.take(length)?;
        Ok(Value::String(self.lua.create_string(bytes).or(Err(NO_MEMORY))?))
    }

    fn array(&mut self, length: usize) -> Read<Value> {
        let table =
            self.lua.create_table_with_capacity(length.min(self.input.len()), 0).or(Err(NO_MEMORY))?;
        for index in 1..=length {
            table.raw_set(index, self.value()?).or(Err(NO_MEMORY))?;
        }
        Ok(Value::Table(table))
    }

    fn map(&mut self, length: usize) -> Read<Value> {
        let table = self.lua.create_table().or(Err(NO_MEMORY))?;
        for _ in 0..length {
            let key = self.value()?;
            let value = self.value()?;
            if key.is_nil() || key.as_number().is_some_and(f64::is_nan) {
                return Err(BAD_KEY);
            }
            table.raw_set(key, value).or(Err(NO_MEMORY))?;
        }
        Ok(Value::Table(table))
    }
}
