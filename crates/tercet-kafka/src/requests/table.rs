//! Makes `Api`, `Request` and `Response` of the table of requests.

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
