//! Reads and writes the primitive types of Kafka's protocol: big-endian integers, strings, bytes
//! and arrays. A `Reader` and a `Writer` know the version of their message, so that one function
//! can handle all versions of a request.
//!
//! From some version on, each message has the flexible encoding (KIP-482). There a length is a
//! varint of the length plus one, and each structure ends with tagged fields. A reader skips these
//! fields.
//!
//! The public items also serve `tercet-import`, which writes requests and reads responses.

use bytes::{Buf as _, BufMut as _, Bytes};

use crate::code::{Code, Refusal};
use crate::requests::Api;

/// The most elements in all arrays of a request. An element takes more memory than bytes on the
/// wire.
pub const ELEMENTS_MAX: usize = 1 << 16;

/// Something for each partition, by topic and by the number of the partition.
pub type ByPartition<T, N = String> = Vec<(N, Vec<(i32, T)>)>;

/// The longest string, in bytes.
const STRING_BYTES_MAX: usize = i16::MAX as usize;

/// A response has no further error messages after so many bytes of them. Each can be a hundred
/// times as long as its part of the request.
const MESSAGE_BYTES_MAX: usize = 256 << 10;

/// From this size on, copying records costs more than a further piece in a vectored write.
pub const PIECE_BYTES_MIN: usize = 2 << 10;

/// The id of a topic. A topic that is created again gets another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct TopicId(pub u128);

impl TopicId {
    /// Stands for no topic.
    pub const NONE: Self = Self(0);
}

/// A topic, as a client names it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum TopicRef {
    /// By its name.
    Name(String),
    /// By its id.
    Id(TopicId),
}

impl From<&str> for TopicRef {
    fn from(name: &str) -> Self {
        Self::Name(name.to_owned())
    }
}

/// Takes values from a message. Each method returns `None` if the bytes are not such a value.
#[derive(Debug)]
pub struct Reader {
    /// The version of the message.
    pub version: i16,
    pub(crate) is_flexible: bool,
    rest: Bytes,
    /// How many more elements its arrays may have in all.
    elements_left: usize,
}

#[allow(missing_docs, reason = "a method is named after its type in Kafka's protocol")]
impl Reader {
    pub(crate) const fn new(rest: Bytes) -> Self {
        Self { version: 0, is_flexible: false, rest, elements_left: ELEMENTS_MAX }
    }

    /// Reads a response whose arrays may have so many elements in all.
    pub const fn response(rest: Bytes, version: i16, is_flexible: bool, elements: usize) -> Self {
        Self { version, is_flexible, rest, elements_left: elements }
    }

    pub fn i8(&mut self) -> Option<i8> {
        self.rest.try_get_i8().ok()
    }

    pub fn bool(&mut self) -> Option<bool> {
        self.i8().map(|byte| byte != 0)
    }

    pub fn i16(&mut self) -> Option<i16> {
        self.rest.try_get_i16().ok()
    }

    pub fn i32(&mut self) -> Option<i32> {
        self.rest.try_get_i32().ok()
    }

    pub fn i64(&mut self) -> Option<i64> {
        self.rest.try_get_i64().ok()
    }

    pub fn topic_id(&mut self) -> Option<TopicId> {
        self.rest.try_get_u128().ok().map(TopicId)
    }

    fn varint(&mut self) -> Option<usize> {
        let mut value = 0_u64;
        for shift in [0, 7, 14, 21, 28] {
            let byte = self.rest.try_get_u8().ok()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return u32::try_from(value).ok()?.try_into().ok();
            }
        }
        None
    }

    /// Takes a length, which is `None` for null. `fixed` takes it in the older encoding.
    fn length(&mut self, fixed: fn(&mut Self) -> Option<i32>) -> Option<Option<usize>> {
        Some(if self.is_flexible {
            self.varint()?.checked_sub(1)
        } else {
            fixed(self)?.try_into().ok()
        })
    }

    /// Skips the tagged fields at the end of a structure.
    pub fn tags(&mut self) -> Option<()> {
        for _ in 0..if self.is_flexible { self.varint()? } else { 0 } {
            let _tag = self.varint()?;
            let size = self.varint()?;
            self.take(size)?;
        }
        Some(())
    }

    /// Takes a field that exists from a version on. Before, it has its default value.
    pub fn since<T: Default>(
        &mut self,
        version: i16,
        take: impl FnOnce(&mut Self) -> Option<T>,
    ) -> Option<T> {
        if self.version >= version { take(self) } else { Some(T::default()) }
    }

    pub fn take(&mut self, length: usize) -> Option<Bytes> {
        (length <= self.rest.len()).then(|| self.rest.split_to(length))
    }

    /// Takes bytes, which share the memory of the message. Null counts as empty.
    pub fn bytes(&mut self) -> Option<Bytes> {
        let length = self.length(Self::i32)?;
        self.take(length.unwrap_or(0))
    }

    pub fn nullable_string(&mut self) -> Option<Option<String>> {
        let Some(length) = self.length(|r| r.i16().map(i32::from))? else { return Some(None) };
        let bytes = self.take(length).filter(|_| length <= STRING_BYTES_MAX)?;
        std::str::from_utf8(&bytes).ok().map(|text| Some(text.to_owned()))
    }

    /// Takes a string. Null counts as empty.
    pub fn string(&mut self) -> Option<String> {
        self.nullable_string().map(Option::unwrap_or_default)
    }

    /// Takes the length of an array, but not its elements. Null counts as empty.
    pub fn array_length(&mut self) -> Option<usize> {
        Some(self.length(Self::i32)?.unwrap_or(0)).filter(|count| *count <= self.rest.len())
    }

    /// Counts elements towards [`ELEMENTS_MAX`].
    pub(crate) fn count(&mut self, elements: usize) -> Option<()> {
        self.elements_left = self.elements_left.checked_sub(elements)?;
        Some(())
    }

    pub(crate) fn nullable_array<T>(
        &mut self,
        mut element: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<Option<Vec<T>>> {
        let Some(count) = self.length(Self::i32)? else { return Some(None) };
        self.count(count)?;
        let mut elements = Vec::new();
        for _ in 0..count {
            elements.push(element(self)?);
        }
        Some(Some(elements))
    }

    /// Takes an array of primitive values. Null counts as empty.
    pub fn array<T>(&mut self, element: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        self.nullable_array(element).map(Option::unwrap_or_default)
    }

    pub(crate) fn nullable_structs<T>(
        &mut self,
        mut fields: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<Option<Vec<T>>> {
        self.nullable_array(|r| fields(r).filter(|_| r.tags().is_some()))
    }

    /// Takes an array of structures. Null counts as empty.
    pub fn structs<T>(&mut self, fields: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        self.nullable_structs(fields).map(Option::unwrap_or_default)
    }

    /// Takes a structure for each partition. `fields` takes what follows its number.
    pub fn partitions<T>(&mut self, fields: fn(&mut Self) -> Option<T>) -> Option<Vec<(i32, T)>> {
        self.structs(|r| Some((r.i32()?, fields(r)?)))
    }

    pub fn topics<T>(&mut self, fields: fn(&mut Self) -> Option<T>) -> Option<ByPartition<T>> {
        self.structs(|r| Some((r.string()?, r.partitions(fields)?)))
    }

    /// Takes the name of a topic, or from a version on its id.
    pub(crate) fn topic(&mut self, id_since: i16) -> Option<TopicRef> {
        if self.version >= id_since {
            self.topic_id().map(TopicRef::Id)
        } else {
            self.string().map(TopicRef::Name)
        }
    }

    pub fn topics_or_ids<T>(
        &mut self,
        id_since: i16,
        fields: fn(&mut Self) -> Option<T>,
    ) -> Option<ByPartition<T, TopicRef>> {
        self.structs(|r| Some((r.topic(id_since)?, r.partitions(fields)?)))
    }

    /// Takes topics with the bare numbers of partitions. Null stands for all.
    pub(crate) fn selection(&mut self) -> Option<Option<ByPartition<()>>> {
        self.nullable_structs(|r| Some((r.string()?, r.array(|r| Some((r.i32()?, ())))?)))
    }
}

/// Appends values to a message.
#[derive(Debug)]
pub struct Writer {
    /// It chooses the codes of a response. A request has none.
    pub(crate) api: Api,
    /// The version of the message.
    pub version: i16,
    pub(crate) is_flexible: bool,
    pub(crate) out: Vec<u8>,
    /// The parts that are not copied, each with its place in `out`.
    pub(crate) shared: Vec<(usize, Bytes)>,
    /// The size of the error messages so far.
    pub(crate) message_bytes: usize,
}

#[allow(missing_docs, reason = "a method is named after its type in Kafka's protocol")]
impl Writer {
    pub(crate) fn new(api: Api, version: i16, is_flexible: bool) -> Self {
        Self {
            api,
            version,
            is_flexible,
            out: Vec::with_capacity(128),
            shared: Vec::new(),
            message_bytes: 0,
        }
    }

    /// Begins the frame of a request, with its header.
    pub fn request(key: i16, version: i16, is_flexible: bool, number: i32, client: &str) -> Self {
        // The kind only chooses the codes of a response, so any will do here.
        let mut w = Self::new(Api::ApiVersions, version, false);
        // The name of the client keeps the older encoding.
        w.i32(0).i16(key).i16(version).i32(number).string(client).is_flexible = is_flexible;
        w.tags();
        w
    }

    pub fn i8(&mut self, value: i8) -> &mut Self {
        self.out.put_i8(value);
        self
    }

    pub fn bool(&mut self, value: bool) -> &mut Self {
        self.i8(value.into())
    }

    pub fn i16(&mut self, value: i16) -> &mut Self {
        self.out.put_i16(value);
        self
    }

    pub fn i32(&mut self, value: i32) -> &mut Self {
        self.out.put_i32(value);
        self
    }

    pub fn i64(&mut self, value: i64) -> &mut Self {
        self.out.put_i64(value);
        self
    }

    pub fn topic_id(&mut self, id: TopicId) -> &mut Self {
        self.out.put_u128(id.0);
        self
    }

    /// Appends the length of bytes or of an array. `None` stands for null.
    pub fn length(&mut self, count: Option<usize>) -> &mut Self {
        if !self.is_flexible {
            return self.i32(count.map_or(-1, length));
        }
        self.varint(count.map_or(0, |count| count + 1))
    }

    fn varint(&mut self, mut rest: usize) -> &mut Self {
        while rest >= 0x80 {
            self.out.put_u8(rest.to_le_bytes()[0] | 0x80);
            rest >>= 7;
        }
        self.out.put_u8(rest.to_le_bytes()[0]);
        self
    }

    /// Ends a structure. In the flexible encoding, this says that it has no tagged fields.
    pub fn tags(&mut self) -> &mut Self {
        if self.is_flexible { self.i8(0) } else { self }
    }

    /// Appends a tagged field.
    pub(crate) fn tagged(
        &mut self,
        tag: usize,
        put: impl FnOnce(&mut Self) -> &mut Self,
    ) -> &mut Self {
        let mut field = Self::new(self.api, self.version, true);
        put(&mut field);
        self.varint(tag).varint(field.out.len()).out.put_slice(&field.out);
        self
    }

    /// Appends a structure that may be null.
    pub(crate) fn nullable_struct<T>(
        &mut self,
        value: Option<T>,
        put: impl FnOnce(&mut Self, T) -> &mut Self,
    ) -> &mut Self {
        match value {
            Some(value) => put(self.i8(1), value).tags(),
            None => self.i8(-1),
        }
    }

    pub(crate) fn numbers(&mut self, numbers: &[i32]) -> &mut Self {
        self.array(numbers, |w, number| w.i32(*number))
    }

    /// Appends an offset or a time, or -1 for none.
    pub(crate) fn number(&mut self, value: Option<u64>) -> &mut Self {
        self.i64(value.map_or(-1, signed))
    }

    /// Appends fields that exist from a version on.
    pub fn since(&mut self, version: i16, put: impl FnOnce(&mut Self) -> &mut Self) -> &mut Self {
        if self.version >= version { put(self) } else { self }
    }

    /// Appends the time for which the client was throttled, which exists from a version on.
    pub(crate) fn throttle(&mut self, version: i16) -> &mut Self {
        self.since(version, |w| w.i32(0))
    }

    /// Appends a code, or its substitute if clients do not expect it here. All codes pass through
    /// this.
    pub(crate) fn code(&mut self, code: Code) -> &mut Self {
        self.i16(self.api.expected(self.version, code) as i16)
    }

    /// Appends the code of a result.
    pub(crate) fn code_of<T>(&mut self, result: &Result<T, Refusal>) -> &mut Self {
        self.code(result.as_ref().err().map_or(Code::None, |refusal| refusal.code))
    }

    /// Appends the code and the message of a refusal, or those of a success.
    pub(crate) fn refusal(&mut self, refusal: Option<&Refusal>) -> &mut Self {
        self.code(refusal.map_or(Code::None, |refusal| refusal.code)).message(refusal)
    }

    /// Appends the message of a result, or null.
    pub(crate) fn message_of<T>(&mut self, result: &Result<T, Refusal>) -> &mut Self {
        self.message(result.as_ref().err())
    }

    pub(crate) fn message(&mut self, refusal: Option<&Refusal>) -> &mut Self {
        let message = refusal.map(|refusal| refusal.message.as_str());
        let message =
            message.filter(|text| !text.is_empty() && self.message_bytes < MESSAGE_BYTES_MAX);
        self.message_bytes += message.map_or(0, str::len);
        self.nullable_string(message)
    }

    pub fn string(&mut self, text: &str) -> &mut Self {
        self.nullable_string(Some(text))
    }

    pub fn nullable_string(&mut self, text: Option<&str>) -> &mut Self {
        let text = text.map(|text| &text[..text.floor_char_boundary(STRING_BYTES_MAX)]);
        if self.is_flexible {
            self.length(text.map(str::len));
        } else {
            self.i16(text.map_or(-1, |text| text.len().try_into().expect("it was cut")));
        }
        self.out.put_slice(text.unwrap_or_default().as_bytes());
        self
    }

    /// Appends a string that may be null from a version on. Before, it is empty instead.
    pub(crate) fn nullable_since(&mut self, version: i16, text: Option<&str>) -> &mut Self {
        self.nullable_string(text.or_else(|| (self.version < version).then_some("")))
    }

    pub fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.length(Some(bytes.len())).out.put_slice(bytes);
        self
    }

    /// Appends these parts as one field of bytes. Large ones are not copied.
    pub(crate) fn joined(&mut self, parts: &[Bytes]) -> &mut Self {
        self.length(Some(parts.iter().map(Bytes::len).sum()));
        for part in parts {
            if part.len() < PIECE_BYTES_MIN {
                self.out.put_slice(part);
            } else {
                self.shared.push((self.out.len(), part.clone()));
            }
        }
        self
    }

    /// Returns the pieces of the frame, whose first four bytes get the length of the rest.
    pub fn finish(self) -> Vec<Bytes> {
        let Self { mut out, shared, .. } = self;
        let size = out.len() - 4 + shared.iter().map(|(_, part)| part.len()).sum::<usize>();
        out[..4].copy_from_slice(&length(size).to_be_bytes());
        let out = Bytes::from(out);
        let mut pieces = Vec::new();
        let mut start = 0;
        for (end, part) in shared {
            pieces.extend([out.slice(start..end), part]);
            start = end;
        }
        pieces.push(out.slice(start..));
        pieces
    }

    /// Appends an array of primitive values.
    pub fn array<T>(
        &mut self,
        elements: &[T],
        put: impl for<'w> Fn(&'w mut Self, &T) -> &'w mut Self,
    ) -> &mut Self {
        elements.iter().fold(self.length(Some(elements.len())), put)
    }

    pub fn empty_array(&mut self) -> &mut Self {
        self.length(Some(0))
    }

    /// Appends an array of structures.
    pub fn structs<T>(
        &mut self,
        elements: &[T],
        put: impl for<'w> Fn(&'w mut Self, &T) -> &'w mut Self,
    ) -> &mut Self {
        self.array(elements, |w, element| put(w, element).tags())
    }

    /// Appends a structure for each partition. `put` appends what follows its number.
    pub fn partitions<T>(
        &mut self,
        partitions: &[(i32, T)],
        put: impl for<'w> Fn(&'w mut Self, &T) -> &'w mut Self,
    ) -> &mut Self {
        self.structs(partitions, |w, (number, value)| put(w.i32(*number), value))
    }

    pub fn topics<T>(
        &mut self,
        topics: &ByPartition<T>,
        put: impl for<'w> Fn(&'w mut Self, &T) -> &'w mut Self,
    ) -> &mut Self {
        self.structs(topics, |w, (name, partitions)| w.string(name).partitions(partitions, &put))
    }

    /// Does the same for topics that are named as in the request.
    pub fn topics_or_ids<T>(
        &mut self,
        topics: &[(TopicRef, Vec<(i32, T)>)],
        put: impl for<'w> Fn(&'w mut Self, &T) -> &'w mut Self,
    ) -> &mut Self {
        self.structs(topics, |w, (topic, partitions)| {
            let w = match topic {
                TopicRef::Name(name) => w.string(name),
                TopicRef::Id(id) => w.topic_id(*id),
            };
            w.partitions(partitions, &put)
        })
    }
}

pub(crate) fn length(count: usize) -> i32 {
    i32::try_from(count).expect("a response is far below 2 GiB")
}

/// Returns an offset or a time as Kafka has them. Only a time that a client chose can be too large.
pub(crate) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
