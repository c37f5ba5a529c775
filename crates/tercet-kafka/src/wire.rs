//! The primitive types: big-endian integers, strings, bytes and arrays.

use bytes::{Buf as _, BufMut as _, Bytes};

use crate::code::{Code, Refusal};

/// The most elements in all arrays of a request. An element takes more memory than bytes on the wire.
pub const ELEMENTS_MAX: usize = 1 << 16;

/// Something for each partition, by topic and by the number of the partition.
pub type Topics<T> = Vec<(String, Vec<(i32, T)>)>;

/// Takes values from a request. Each method returns `None` if the bytes are not such a value.
#[derive(Debug)]
pub(crate) struct Reader {
    pub(crate) version: i16,
    rest: Bytes,
    elements_left: usize,
}

impl Reader {
    pub(crate) const fn new(rest: Bytes) -> Self {
        Self { version: 0, rest, elements_left: ELEMENTS_MAX }
    }

    pub(crate) fn i8(&mut self) -> Option<i8> {
        self.rest.try_get_i8().ok()
    }

    pub(crate) fn bool(&mut self) -> Option<bool> {
        self.i8().map(|byte| byte != 0)
    }

    pub(crate) fn i16(&mut self) -> Option<i16> {
        self.rest.try_get_i16().ok()
    }

    pub(crate) fn i32(&mut self) -> Option<i32> {
        self.rest.try_get_i32().ok()
    }

    pub(crate) fn i64(&mut self) -> Option<i64> {
        self.rest.try_get_i64().ok()
    }

    /// Takes a field that exists from a version on. Before, it has its default value.
    pub(crate) fn since<T: Default>(
        &mut self,
        version: i16,
        take: impl FnOnce(&mut Self) -> Option<T>,
    ) -> Option<T> {
        if self.version >= version { take(self) } else { Some(T::default()) }
    }

    /// Takes so many bytes. A negative length stands for null.
    fn take(&mut self, length: i32) -> Option<Option<Bytes>> {
        let Ok(length) = usize::try_from(length) else { return Some(None) };
        (length <= self.rest.len()).then(|| Some(self.rest.split_to(length)))
    }

    /// Takes bytes, which share the memory of the request. Null counts as empty.
    pub(crate) fn bytes(&mut self) -> Option<Bytes> {
        let length = self.i32()?;
        self.take(length).map(Option::unwrap_or_default)
    }

    pub(crate) fn nullable_string(&mut self) -> Option<Option<String>> {
        let length = self.i16()?;
        let Some(bytes) = self.take(length.into())? else { return Some(None) };
        std::str::from_utf8(&bytes).ok().map(|text| Some(text.to_owned()))
    }

    /// Takes a string. Null counts as empty.
    pub(crate) fn string(&mut self) -> Option<String> {
        self.nullable_string().map(Option::unwrap_or_default)
    }

    pub(crate) fn nullable_array<T>(
        &mut self,
        mut element: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<Option<Vec<T>>> {
        let Ok(count) = usize::try_from(self.i32()?) else { return Some(None) };
        self.elements_left = self.elements_left.checked_sub(count)?;
        let mut elements = Vec::new();
        for _ in 0..count {
            elements.push(element(self)?);
        }
        Some(Some(elements))
    }

    /// Takes an array. Null counts as empty.
    pub(crate) fn array<T>(
        &mut self,
        element: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<Vec<T>> {
        self.nullable_array(element).map(Option::unwrap_or_default)
    }

    pub(crate) fn nullable_topics<T>(
        &mut self,
        partition: fn(&mut Self) -> Option<T>,
    ) -> Option<Option<Topics<T>>> {
        self.nullable_array(|r| Some((r.string()?, r.array(|r| Some((r.i32()?, partition(r)?)))?)))
    }

    pub(crate) fn topics<T>(&mut self, partition: fn(&mut Self) -> Option<T>) -> Option<Topics<T>> {
        self.nullable_topics(partition).map(Option::unwrap_or_default)
    }
}

/// Appends values to a response.
#[derive(Debug)]
pub(crate) struct Writer {
    pub(crate) version: i16,
    pub(crate) out: Vec<u8>,
}

impl Writer {
    pub(crate) fn i8(&mut self, value: i8) -> &mut Self {
        self.out.put_i8(value);
        self
    }

    pub(crate) fn bool(&mut self, value: bool) -> &mut Self {
        self.i8(value.into())
    }

    pub(crate) fn i16(&mut self, value: i16) -> &mut Self {
        self.out.put_i16(value);
        self
    }

    pub(crate) fn i32(&mut self, value: i32) -> &mut Self {
        self.out.put_i32(value);
        self
    }

    pub(crate) fn i64(&mut self, value: i64) -> &mut Self {
        self.out.put_i64(value);
        self
    }

    /// Appends an offset or a time, or -1 for none.
    pub(crate) fn number(&mut self, value: Option<u64>) -> &mut Self {
        self.i64(value.map_or(-1, signed))
    }

    /// Appends fields that exist from a version on.
    pub(crate) fn since(
        &mut self,
        version: i16,
        put: impl FnOnce(&mut Self) -> &mut Self,
    ) -> &mut Self {
        if self.version >= version { put(self) } else { self }
    }

    /// Appends the time for which the client was throttled, which exists from a version on.
    pub(crate) fn throttle(&mut self, version: i16) -> &mut Self {
        self.since(version, |w| w.i32(0))
    }

    pub(crate) fn code(&mut self, code: Code) -> &mut Self {
        self.i16(code as i16)
    }

    /// Appends the code of a result.
    pub(crate) fn code_of<T>(&mut self, result: &Result<T, Refusal>) -> &mut Self {
        self.code(result.as_ref().err().map_or(Code::None, |refusal| refusal.code))
    }

    /// Appends the message of a result, or null.
    pub(crate) fn message_of<T>(&mut self, result: &Result<T, Refusal>) -> &mut Self {
        self.nullable_string(result.as_ref().err().map(|refusal| refusal.message.as_str()))
    }

    pub(crate) fn string(&mut self, text: &str) -> &mut Self {
        let text = &text[..text.floor_char_boundary(i16::MAX as usize)];
        self.i16(i16::try_from(text.len()).expect("it was cut")).out.put_slice(text.as_bytes());
        self
    }

    pub(crate) fn nullable_string(&mut self, text: Option<&str>) -> &mut Self {
        match text {
            Some(text) => self.string(text),
            None => self.i16(-1),
        }
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.sized(|out| out.put_slice(bytes))
    }

    /// Appends the bytes that `put` appends, with their length before them.
    pub(crate) fn sized(&mut self, put: impl FnOnce(&mut Vec<u8>)) -> &mut Self {
        let start = self.i32(0).out.len();
        put(&mut self.out);
        let size = length(self.out.len() - start);
        self.out[start - 4..start].copy_from_slice(&size.to_be_bytes());
        self
    }

    pub(crate) fn array<T>(
        &mut self,
        elements: &[T],
        put: impl for<'w> Fn(&'w mut Self, &T) -> &'w mut Self,
    ) -> &mut Self {
        elements.iter().fold(self.i32(length(elements.len())), put)
    }

    pub(crate) fn topics<T>(
        &mut self,
        topics: &Topics<T>,
        put: impl for<'w> Fn(&'w mut Self, &T) -> &'w mut Self,
    ) -> &mut Self {
        self.array(topics, |w, (name, partitions)| {
            w.string(name).array(partitions, |w, (number, value)| put(w.i32(*number), value))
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
