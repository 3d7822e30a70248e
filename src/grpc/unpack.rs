//! Turns a request that is compressed, or comes by Connect, into plain gRPC. Other requests stay untouched.
//!
//! Nothing happens until a handler reads the request, so only callers that were admitted cause work. The limit
//! of the method holds for each message after unpacking. A few bytes of gzip can become megabytes, so unpacked
//! messages count as arriving bytes.

use std::io::Read;

use bytes::{Buf, Bytes, BytesMut};
use flate2::bufread::GzDecoder;
use futures::stream;
use http::Request;
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt, StreamBody};
use prost_reflect::MessageDescriptor;
use tonic::Status;
use tonic::body::Body;

use super::budget::{CallBudgets, Resource, Taken};
use super::connect::{Protocol, json};
use super::prefix::{PREFIX_BYTES, announced, prefix};
use super::status;
use crate::types::limits::ARRIVING_SMALL_BYTES;

/// A message may be this many times as long in JSON: base64 adds a third, and each field has its name.
const JSON_FACTOR: usize = 2;
/// Unpacked bytes that allow one more gzip member. A member costs about as much as unpacking these, even if it
/// is empty.
const BYTES_PER_MEMBER: usize = 1 << 10;
/// Number of gzip members that are always allowed.
const MEMBERS_FREE: usize = 64;

/// The request as plain gRPC. `bytes_max` is the limit for each of its messages.
///
/// # Errors
/// The request has a compression other than gzip.
pub(super) fn unpack(
    mut request: Request<Body>,
    protocol: &Protocol,
    bytes_max: usize,
    budgets: &CallBudgets,
) -> Result<Request<Body>, Status> {
    let [encoding, accepted] = protocol.encoding_headers();
    let is_gzip = match request.headers_mut().remove(encoding) {
        Some(name) if name.as_bytes().eq_ignore_ascii_case(b"gzip") => true,
        Some(name) if !name.as_bytes().eq_ignore_ascii_case(b"identity") => {
            return Err(status::unknown_encoding(&String::from_utf8_lossy(name.as_bytes()), accepted));
        }
        Some(_) | None => false,
    };
    let (has_prefixes, json) = match protocol {
        Protocol::Grpc if !is_gzip => return Ok(request),
        Protocol::Grpc => (true, None),
        Protocol::Connect(connect) => (connect.streams, connect.json.as_ref().map(|method| method.input())),
    };
    Ok(request.map(|body| {
        let unpacker = Unpacker {
            body: Some(body),
            arrived: BytesMut::new(),
            has_prefixes,
            is_gzip,
            json,
            bytes_max,
            largest: (0, budgets.take_anyway(Resource::ArrivingBytes, 0)),
        };
        let next = |mut unpacker: Unpacker| async move {
            Ok::<_, Status>(unpacker.next().await?.map(|message| (Frame::data(message), unpacker)))
        };
        Body::new(StreamBody::new(stream::try_unfold(unpacker, next)))
    }))
}

struct Unpacker {
    /// `None` after its end.
    body: Option<Body>,
    arrived: BytesMut,
    /// Otherwise the body is one message.
    has_prefixes: bool,
    is_gzip: bool,
    /// The type of the messages, if they are JSON.
    json: Option<MessageDescriptor>,
    bytes_max: usize,
    /// The largest message that was compressed. The reader of a stream keeps a buffer of that size.
    largest: (usize, Taken),
}

impl Unpacker {
    /// The next message with its prefix.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let packed = if self.has_prefixes { self.read_message().await? } else { self.read_all().await? };
        let Some((is_compressed, mut message)) = packed else { return Ok(None) };
        if is_compressed && !message.is_empty() {
            message = self.decompress(&message)?;
        }
        if let Some(json) = &self.json {
            message = json::decode(json, &message)?;
        }
        if message.len() > self.bytes_max {
            return Err(status::too_long("request", message.len(), self.bytes_max));
        }
        Ok(Some([&prefix(0, message.len()), &*message].concat().into()))
    }

    /// The whole body, and whether it is compressed.
    async fn read_all(&mut self) -> Result<Option<(bool, Bytes)>, Status> {
        let Some(body) = &self.body else { return Ok(None) };
        self.check_length(usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX))?;
        while self.read_more().await? {
            self.check_length(self.arrived.len())?;
        }
        Ok(Some((self.is_gzip, std::mem::take(&mut self.arrived).freeze())))
    }

    /// The next message, and whether it is compressed.
    async fn read_message(&mut self) -> Result<Option<(bool, Bytes)>, Status> {
        loop {
            if let Some((flags, length)) = announced(&self.arrived) {
                if flags > u8::from(self.is_gzip) {
                    return Err(status::wrong_flags(flags));
                }
                self.check_length(length)?;
                if self.arrived.len() >= PREFIX_BYTES + length {
                    self.arrived.advance(PREFIX_BYTES);
                    let message = self.arrived.split_to(length).freeze();
                    if self.arrived.is_empty() {
                        // An idle stream keeps no buffer.
                        self.arrived = BytesMut::new();
                    }
                    return Ok(Some((flags == 1, message)));
                }
            }
            if !self.read_more().await? {
                return if self.arrived.is_empty() {
                    Ok(None)
                } else {
                    Err(status::malformed("", "is incomplete"))
                };
            }
        }
    }

    /// `false` at the end of the body.
    async fn read_more(&mut self) -> Result<bool, Status> {
        let Some(body) = &mut self.body else { return Ok(false) };
        match body.frame().await.transpose()? {
            Some(frame) => self.arrived.extend_from_slice(frame.data_ref().map_or(&[], |data| data)),
            None => self.body = None,
        }
        Ok(self.body.is_some())
    }

    /// The limit for a message in the client's format.
    fn packed_bytes_max(&self) -> usize {
        if self.json.is_some() { JSON_FACTOR * self.bytes_max } else { self.bytes_max }
    }

    fn check_length(&self, length: usize) -> Result<(), Status> {
        let max = self.packed_bytes_max();
        if length > max { Err(status::too_long("request", length, max)) } else { Ok(()) }
    }

    /// Stops one byte past the limit.
    fn decompress(&mut self, mut compressed: &[u8]) -> Result<Bytes, Status> {
        let mut message = Vec::new();
        let max = self.packed_bytes_max();
        let mut members = 0;
        while !compressed.is_empty() {
            members += 1;
            if members > MEMBERS_FREE + message.len() / BYTES_PER_MEMBER {
                let problem = format!(
                    "has {members} gzip members for {} bytes: compress it in one piece",
                    message.len()
                );
                return Err(status::malformed("", &problem));
            }
            let room = (max + 1 - message.len()) as u64;
            let read = GzDecoder::new(&mut compressed).take(room).read_to_end(&mut message);
            read.map_err(|error| status::malformed("", &format!("is not gzip: {error}")))?;
            if message.len() > max {
                return Err(status::too_long_unpacked(max));
            }
        }
        let (largest, taken) = &mut self.largest;
        if message.len() > ARRIVING_SMALL_BYTES.max(*largest) {
            taken.grow(message.len() - *largest).map_err(|exceeded| status::exceeded(&exceeded))?;
            *largest = message.len();
        }
        Ok(message.into())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::GzEncoder;
    use futures::executor::block_on;

    use super::*;

    const BYTES_MAX: usize = 10_000;

    fn compressed(message: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(message).unwrap();
        let packed = encoder.finish().unwrap();
        [&prefix(1, packed.len()), &*packed].concat()
    }

    fn plain(message: &[u8]) -> Vec<u8> {
        [&prefix(0, message.len()), message].concat()
    }

    /// The body of a gRPC request with gzip whose bytes arrive in pieces of this size.
    fn unpacked(bytes: &[u8], size: usize, budgets: &CallBudgets) -> Body {
        let pieces =
            bytes.chunks(size).map(|piece| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(piece))));
        let body = Body::new(StreamBody::new(stream::iter(pieces.collect::<Vec<_>>())));
        let request = Request::post("/").header("grpc-encoding", "gzip").body(body).unwrap();
        unpack(request, &Protocol::Grpc, BYTES_MAX, budgets).unwrap().into_body()
    }

    fn read(bytes: &[u8], size: usize) -> Result<Bytes, Status> {
        let body = unpacked(bytes, size, &CallBudgets::testing([usize::MAX; 3]));
        block_on(body.collect()).map(|collected| collected.to_bytes())
    }

    #[test]
    fn messages_are_unpacked_from_pieces_of_any_size() {
        let stream = [compressed(&[7; BYTES_MAX]), plain(b"plain"), plain(b""), compressed(b"")].concat();
        let expected = [plain(&[7; BYTES_MAX]), plain(b"plain"), plain(b""), plain(b"")].concat();
        for size in [1, 2, 5, 6, 100, stream.len()] {
            assert_eq!(read(&stream, size).unwrap(), expected, "{size} bytes at a time");
        }
    }

    #[test]
    fn number_of_gzip_members_follows_their_content() {
        let joined = |count: usize, size: usize| {
            let members = compressed(&vec![7; size])[PREFIX_BYTES..].repeat(count);
            read(&[&prefix(1, members.len()), &*members].concat(), usize::MAX)
        };
        assert_eq!(joined(MEMBERS_FREE, 1).unwrap(), plain(&[7; MEMBERS_FREE]));
        assert_eq!(joined(MEMBERS_FREE + 2, 100).unwrap(), plain(&[7; 100 * (MEMBERS_FREE + 2)]));
        assert!(joined(400, 0).unwrap_err().message().contains("has 65 gzip members for 0 bytes"));
        assert!(joined(2, BYTES_MAX).unwrap_err().message().contains("when it is unpacked"));
    }

    #[test]
    fn malformed_messages_are_refused() {
        let whole = compressed(b"message");
        for (bytes, expected) in [
            (compressed(&[0; BYTES_MAX + 1]), "the request has more than 10000 bytes when it is unpacked"),
            (prefix(1, BYTES_MAX + 1).to_vec(), "the request has 10001 bytes"),
            (whole[..whole.len() - 1].to_vec(), "the request is incomplete"),
            ([&prefix(1, 20), &[7; 20][..]].concat(), "the request is not gzip"),
            (prefix(2, 0).to_vec(), "the request begins with the byte 2"),
        ] {
            let refusal = read(&bytes, 100).unwrap_err();
            assert!(refusal.message().starts_with(expected), "{refusal:?}");
        }
    }

    #[test]
    fn unpacked_bytes_count_until_the_request_ends() {
        let budgets = CallBudgets::testing([BYTES_MAX, usize::MAX, usize::MAX]);
        let [mut first, mut second] = [(); 2].map(|()| unpacked(&compressed(&[0; 9_000]), 1_000, &budgets));
        assert!(block_on(first.frame()).unwrap().is_ok());
        assert_eq!(block_on(second.frame()).unwrap().unwrap_err().code(), tonic::Code::ResourceExhausted);
        drop(first);
        assert_eq!(budgets.connection().used(Resource::ArrivingBytes), 0);
    }
}
