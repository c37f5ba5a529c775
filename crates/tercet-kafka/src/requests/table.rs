//! A macro that makes the enums `Api`, `Request` and `Response` from the table of requests in
//! `mod.rs`, with the functions that find the file of each. For example:
//!
//! ```text
//!  Heartbeat = 12, 0..=4, 4, heartbeat => [(Membership)] -> (code: Code);
//! ```
//! This row has the key 12 and the versions 0 to 4, with the flexible encoding from 4 on. It gives
//! `Request::Heartbeat(Membership)`, which `heartbeat::decode` returns, and
//! `Response::Heartbeat(Code)`, whose field goes to `heartbeat::encode`.

/// A row without `=>` has no variants of its own: its file decodes it as another request.
macro_rules! requests {
    ($(
        $name:ident = $key:literal, $versions:expr, $flexible:expr, $file:ident
        $(=> [$($request:tt)?] $(-> ($($field:ident: $type:ty),+))?)?;
    )+) => {
        /// A kind of request, with its key.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[repr(i16)]
        pub enum Api {
            $(#[doc = concat!("See [`", stringify!($file), "`].")] $name = $key,)+
        }

        /// The body of a request.
        #[derive(Clone, PartialEq, Eq, Debug)]
        #[allow(missing_docs, reason = "the file of each request describes it")]
        pub enum Request {
            $($($name $($request)?,)?)+
        }

        /// The body of a response.
        #[derive(Clone, PartialEq, Eq, Debug)]
        #[allow(missing_docs, reason = "the file of each request describes it")]
        pub enum Response {
            $($($name $(($($type),+))?,)?)+
        }

        impl Api {
            /// All kinds with their versions. Clients infer features from both ends of a range.
            pub const ALL: [(Self, std::ops::RangeInclusive<i16>); [$($key),+].len()] =
                [$((Self::$name, $versions)),+];

            /// Returns the errors that a response may have, besides [`Code::UnknownServerError`].
            pub const fn codes(self) -> &'static [Code] {
                match self {
                    $(Self::$name => $file::CODES,)+
                }
            }

            pub(crate) const fn first_flexible(self) -> i16 {
                match self {
                    $(Self::$name => $flexible,)+
                }
            }

            pub(crate) fn decode_body(self, r: &mut $crate::wire::Reader) -> Option<Request> {
                match self {
                    $(Self::$name => $file::decode(r),)+
                }
            }
        }

        impl Response {
            pub(crate) fn encode_body(&self, w: &mut $crate::wire::Writer) {
                match self {
                    $($(Self::$name $(($($field),+))? => $file::encode(w $($(, $field)+)?),)?)+
                };
            }
        }
    };
}
