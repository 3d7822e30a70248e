//! [`AuthorityEraser`]: lets clients send any `:authority`.
//!
//! For a Unix socket, gRPC libraries send its path as the authority, and for a list of addresses the whole
//! list. That is no valid host, so h2 resets the call before the daemon sees it, and has no option to allow
//! it. The daemon has no use for the authority. So it overwrites each one with a valid text, in the bytes that
//! it reads from the connection.
//!
//! Headers are compressed with a table that client and server keep alike (HPACK, RFC 7541). The table is
//! limited by the length of its entries. If a replacement is no longer than the original, the server forgets no
//! entry earlier than the client, and all references into the table stay right. So this needs no table of its
//! own, no buffer, and no decoder.

/// Types and flags of frames (RFC 9113, section 6).
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
const FRAME_HEAD_BYTES: usize = 9;
const PRIORITY_BYTES: usize = 5;

/// The name in the static table of HPACK, as text, and in its Huffman code.
const INDEX: usize = 1;
const NAME: &[u8] = b":authority";
const CODED_NAME: &[u8] = b"\xb8\x3b\x53\x39\xec\x32\x7d\x7f";
/// `$+` in the Huffman code. No valid characters have longer codes, so the replacement is as short as it can be.
/// The first two bytes alone are `$` and padding.
const CODED_FILLER: [u8; 3] = [0xff, 0xcf, 0xfb];
/// `X` in the Huffman code.
const CODED_LAST: u8 = 0xfc;

/// Follows the frames that a client sends after the preface.
#[derive(Debug, Default)]
pub(super) struct AuthorityEraser {
    head: [u8; FRAME_HEAD_BYTES],
    /// Bytes of the head of the next frame that have arrived.
    begun: usize,
    /// The next byte is the length of the padding.
    is_padded: bool,
    /// The rest of the frame: bytes before its header fields, the fields, and bytes after them.
    rest: [usize; 3],
    field: FieldPart,
}

/// The meaning of the next byte of the header fields.
#[derive(Clone, Copy, Debug, Default)]
enum FieldPart {
    #[default]
    Start,
    /// The rest of a long number, after which comes a value or the next field.
    Index {
        has_value: bool,
    },
    /// The first byte of a text.
    Length(Text),
    LongLength {
        text: Text,
        is_coded: bool,
        length: usize,
        shift: u32,
    },
    Content {
        text: Text,
        is_coded: bool,
        length: usize,
        at: usize,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Text {
    /// A name that is `:authority` so far.
    Name,
    OtherName,
    Authority,
    OtherValue,
}

impl AuthorityEraser {
    /// Overwrites the authorities in the next bytes of the connection.
    pub(super) fn erase(&mut self, mut bytes: &mut [u8]) {
        while let Some(&first) = bytes.first() {
            let used = match self.rest.iter().position(|rest| *rest > 0) {
                Some(_) if std::mem::take(&mut self.is_padded) => {
                    let padding = self.rest[1].min(first.into());
                    self.rest = [self.rest[0] - 1, self.rest[1] - padding, padding];
                    1
                }
                Some(part) => {
                    let used = self.rest[part].min(bytes.len());
                    self.rest[part] -= used;
                    if part == 1 {
                        self.erase_in_fields(&mut bytes[..used]);
                    }
                    used
                }
                None => self.read_head(bytes),
            };
            bytes = &mut bytes[used..];
        }
    }

    fn read_head(&mut self, bytes: &[u8]) -> usize {
        let used = bytes.len().min(FRAME_HEAD_BYTES - self.begun);
        self.head[self.begun..][..used].copy_from_slice(&bytes[..used]);
        self.begun = (self.begun + used) % FRAME_HEAD_BYTES;
        if self.begun == 0 {
            let [a, b, c, kind, flags, ..] = self.head;
            let length = u32::from_be_bytes([0, a, b, c]) as usize;
            self.is_padded = kind == HEADERS && flags & PADDED != 0;
            let before = match kind {
                HEADERS => {
                    usize::from(self.is_padded) + if flags & PRIORITY != 0 { PRIORITY_BYTES } else { 0 }
                }
                CONTINUATION => 0,
                _ => length,
            };
            self.rest = [before.min(length), length.saturating_sub(before), 0];
        }
        used
    }

    fn erase_in_fields(&mut self, mut bytes: &mut [u8]) {
        while !bytes.is_empty() {
            let mut used = 1;
            self.field = match self.field {
                FieldPart::Start => start_of_field(bytes[0]),
                FieldPart::Index { .. } if bytes[0] >= 0x80 => self.field,
                FieldPart::Index { has_value: true } => FieldPart::Length(Text::OtherValue),
                FieldPart::Index { has_value: false } => FieldPart::Start,
                FieldPart::Length(text) => match (bytes[0] >= 0x80, usize::from(bytes[0] & 0x7f)) {
                    (is_coded, length @ 0x7f) => FieldPart::LongLength { text, is_coded, length, shift: 0 },
                    (is_coded, length) => content(text, is_coded, length, 0),
                },
                FieldPart::LongLength { text, is_coded, length, shift } => {
                    // h2 closes the connection if a number has more than four further bytes.
                    let length = length.saturating_add(usize::from(bytes[0] & 0x7f) << shift);
                    if bytes[0] >= 0x80 {
                        FieldPart::LongLength { text, is_coded, length, shift: (shift + 7).min(21) }
                    } else {
                        content(text, is_coded, length, 0)
                    }
                }
                FieldPart::Content { text, is_coded, length, at } => {
                    used = bytes.len().min(length - at);
                    let text = visit(text, is_coded, length, at, &mut bytes[..used]);
                    content(text, is_coded, length, at + used)
                }
            };
            bytes = &mut bytes[used..];
        }
    }
}

/// RFC 7541, section 6: the first bits say what follows, and the others begin a number.
fn start_of_field(byte: u8) -> FieldPart {
    let (mask, has_value) = match byte {
        0x80.. => (0x7f, false),
        0x40.. => (0x3f, true),
        0x20.. => (0x1f, false),
        _ => (0x0f, true),
    };
    match usize::from(byte & mask) {
        _ if byte & mask == mask => FieldPart::Index { has_value },
        _ if !has_value => FieldPart::Start,
        0 => FieldPart::Length(Text::Name),
        INDEX => FieldPart::Length(Text::Authority),
        _ => FieldPart::Length(Text::OtherValue),
    }
}

/// The part that follows `at` bytes of a text.
fn content(text: Text, is_coded: bool, length: usize, at: usize) -> FieldPart {
    match text {
        _ if at < length => FieldPart::Content { text, is_coded, length, at },
        Text::Name if length > 0 => FieldPart::Length(Text::Authority),
        Text::Name | Text::OtherName => FieldPart::Length(Text::OtherValue),
        Text::Authority | Text::OtherValue => FieldPart::Start,
    }
}

/// Compares a piece of a name, or overwrites a piece of an authority. Returns what the text is after that.
fn visit(text: Text, is_coded: bool, length: usize, at: usize, piece: &mut [u8]) -> Text {
    let name = if is_coded { CODED_NAME } else { NAME };
    match text {
        Text::Name if length != name.len() || !name[at..].starts_with(piece) => return Text::OtherName,
        Text::Authority if is_coded => {
            for (byte, at) in piece.iter_mut().zip(at..) {
                *byte = if at % 3 == 0 && at + 1 == length { CODED_LAST } else { CODED_FILLER[at % 3] };
            }
        }
        Text::Authority => piece.fill(b'x'),
        Text::Name | Text::OtherName | Text::OtherValue => {}
    }
    text
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
    }

    fn erased(bytes: &[u8], size: usize) -> Vec<u8> {
        let mut eraser = AuthorityEraser::default();
        let mut bytes = bytes.to_vec();
        bytes.chunks_mut(size).for_each(|piece| eraser.erase(piece));
        bytes
    }

    /// Frames with an authority of 4 bytes in each form, among things that look like one.
    fn frames(plain: &[u8; 4], coded: &[u8; 4]) -> Vec<u8> {
        let decoy = b"\x41\x04/a,b";
        let long_value = [b"\x7f\x81\x01\x7f\x05", &decoy.repeat(22)[..]].concat();
        let fields = [
            &b"\x3f\xe1\x1f\x83\xff\x01"[..],
            &long_value,
            &[b"\x41\x04", &plain[..], b"\x01\x84", coded].concat(),
            &[b"\x40\x0a:authority\x04", &plain[..], b"\x10\x88", CODED_NAME, b"\x84", coded].concat(),
            b"\x00\x0a:authorita\x04/a,b\x00\x02:a\x00\x00\x00\x04/a,b\x44\x04/a,b",
        ];
        let fields = fields.concat();
        let (first, second) = fields.split_at(long_value.len() + 10);
        let padded = [b"\x06\x41\x04\0\0\0", first, decoy].concat();
        let other = [frame(4, 0, &[]), frame(0, PADDED, decoy)].concat();
        [other.clone(), frame(HEADERS, PADDED | PRIORITY, &padded), frame(CONTINUATION, 4, second), other]
            .concat()
    }

    #[test]
    fn only_authorities_change() {
        let sent = frames(b"/a,b", b"\x60\x7f\x51\xff");
        let expected = frames(b"xxxx", b"\xff\xcf\xfb\xfc");
        for size in (1..40).chain([sent.len()]) {
            assert_eq!(erased(&sent, size), expected, "{size} bytes at a time");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn any_frames_are_followed_to_their_end(
            frames in prop::collection::vec((0..10_u8, any::<u8>(), any::<Vec<u8>>()), 0..8),
            size in 1..50_usize,
        ) {
            let last = frame(0, 0, b"\x41\x04/a,b");
            let frames = frames.iter().flat_map(|(kind, flags, payload)| frame(*kind, *flags, payload));
            let sent: Vec<u8> = frames.chain(last.clone()).collect();
            prop_assert!(erased(&sent, size).ends_with(&last));
            prop_assert_eq!(erased(&sent, size), erased(&sent, sent.len()));
        }
    }
}
