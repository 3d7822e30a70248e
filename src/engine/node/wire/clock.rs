//! What a batch and its reply say about the node's clock (`lua/stopwatch.lua`).

use super::decode::Reader;
use super::record::Malformed;
use super::writer::Writer;
use crate::node::stopwatch::{Checkpoint, ClockExpectation, ClockReading, Period};

/// Writes `[line, era, lowest, inherits, [span, reached, …]]`.
pub(super) fn write_expectation(out: &mut Writer, expected: &ClockExpectation) {
    let ClockExpectation { period, lowest, inherits, checkpoints } = expected;
    out.array(5).number(period.line).number(period.era).number(*lowest).number((*inherits).into());
    out.array(2 * checkpoints.len());
    for checkpoint in checkpoints {
        out.number(checkpoint.span).number(checkpoint.reached);
    }
}

/// Reads the end of a reply. Stored checkpoints that are damaged or of another line are left out.
pub(super) fn read_clock(input: &mut Reader<'_>) -> Result<ClockReading, Malformed> {
    let (line, era, setback) = (input.number()?, input.number()?, input.number()?);
    let inherited = read_stored(&mut Reader(input.bytes()?), line);
    Ok(ClockReading { period: Period { line, era }, setback, inherited })
}

fn read_stored(input: &mut Reader<'_>, line: u64) -> Option<(u64, Vec<Checkpoint>)> {
    input.number().ok().filter(|stored| *stored == line)?;
    let reported = input.number().ok()?;
    let checkpoints = (0..input.array().ok()? / 2)
        .map(|_| Some(Checkpoint { span: input.number().ok()?, reached: input.number().ok()? }));
    Some((reported, checkpoints.collect::<Option<_>>()?))
}
