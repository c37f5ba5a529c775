//! Why a request to the source fails, and whether it may succeed later.
//!
//! No error repeats a message of a broker, which may quote a password.

use std::fmt;

/// A request that has failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the broker {broker} {cause}")]
pub struct Error {
    /// The address of the broker, or its id if the address is unknown.
    pub broker: String,
    /// The cause, with the next step.
    pub cause: Cause,
}

/// A fault of a broker. Each text continues "the broker …".
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Cause {
    /// It cannot be reached, or does not answer in time.
    #[error("{0}")]
    Network(String),
    /// It has closed the connection.
    #[error("has closed the connection: if that lasts, read its log")]
    Closed,
    /// It and the properties do not agree on the protocol, the certificates or the login.
    #[error("{0}")]
    Security(String),
    /// It has answered a request, by its name, with an error.
    #[error("refuses {0} with {1}: {advice}", advice = .1.advice())]
    Refused(&'static str, Code),
    /// It has no version of this request that is spoken here.
    #[error(
        "lacks a known version of the request {0}: name a broker of Kafka 2.1 or later, and no controller"
    )]
    Unsupported(&'static str),
    /// Its response to this request breaks the protocol.
    #[error("has sent a malformed response to {0}: check that the address is a Kafka listener")]
    Malformed(&'static str),
    /// It belongs to another cluster than the broker at this address.
    #[error("belongs to another cluster than {0}: check bootstrap.servers")]
    OtherCluster(String),
    /// It has announced a response that is too large. None of it was read.
    #[error(
        "has a response of {bytes} bytes to {request}, and the limit is {bytes_max}: name fewer topics"
    )]
    TooLarge {
        /// The name of the request.
        request: &'static str,
        /// The size of the response.
        bytes: usize,
        /// The limit for this request.
        bytes_max: usize,
    },
}

/// One of Kafka's error codes, other than 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Code(pub i16);

impl Error {
    /// Returns whether the request may succeed later, after new metadata, without a user's help.
    pub fn is_retriable(&self) -> bool {
        matches!(self.cause, Cause::Network(_) | Cause::Closed)
            || matches!(self.cause, Cause::Refused(_, code) if code.is_retriable())
    }
}

macro_rules! codes {
    ($($name:ident = $number:literal, $is_retriable:literal;)*) => {
        #[allow(missing_docs, reason = "Kafka's protocol defines them by these names")]
        impl Code {
            $(pub const $name: Self = Self($number);)*

            /// Returns Kafka's name for the code, if a reader can meet it.
            pub const fn name(self) -> Option<&'static str> {
                match self.0 {
                    $($number => Some(stringify!($name)),)*
                    _ => None,
                }
            }

            /// Returns whether Kafka's own client would try again.
            pub const fn is_retriable(self) -> bool {
                match self.0 {
                    $($number => $is_retriable,)*
                    _ => false,
                }
            }
        }
    };
}

// Name = number, whether it is retriable.
codes! {
    // A fetch gets this one when a read from tiered storage fails.
    UNKNOWN_SERVER_ERROR = -1, true;
    OFFSET_OUT_OF_RANGE = 1, false;
    CORRUPT_MESSAGE = 2, true;
    UNKNOWN_TOPIC_OR_PARTITION = 3, true;
    LEADER_NOT_AVAILABLE = 5, true;
    NOT_LEADER_OR_FOLLOWER = 6, true;
    REQUEST_TIMED_OUT = 7, true;
    BROKER_NOT_AVAILABLE = 8, false;
    REPLICA_NOT_AVAILABLE = 9, true;
    NETWORK_EXCEPTION = 13, true;
    COORDINATOR_LOAD_IN_PROGRESS = 14, true;
    COORDINATOR_NOT_AVAILABLE = 15, true;
    NOT_COORDINATOR = 16, true;
    INVALID_TOPIC_EXCEPTION = 17, false;
    INVALID_GROUP_ID = 24, false;
    TOPIC_AUTHORIZATION_FAILED = 29, false;
    GROUP_AUTHORIZATION_FAILED = 30, false;
    CLUSTER_AUTHORIZATION_FAILED = 31, false;
    UNSUPPORTED_SASL_MECHANISM = 33, false;
    ILLEGAL_SASL_STATE = 34, false;
    UNSUPPORTED_VERSION = 35, false;
    NOT_CONTROLLER = 41, true;
    INVALID_REQUEST = 42, false;
    UNSUPPORTED_FOR_MESSAGE_FORMAT = 43, false;
    POLICY_VIOLATION = 44, false;
    KAFKA_STORAGE_ERROR = 56, true;
    SASL_AUTHENTICATION_FAILED = 58, false;
    GROUP_ID_NOT_FOUND = 69, false;
    FETCH_SESSION_ID_NOT_FOUND = 70, true;
    INVALID_FETCH_SESSION_EPOCH = 71, true;
    LISTENER_NOT_FOUND = 72, true;
    FENCED_LEADER_EPOCH = 74, true;
    UNKNOWN_LEADER_EPOCH = 75, true;
    UNSUPPORTED_COMPRESSION_TYPE = 76, false;
    OFFSET_NOT_AVAILABLE = 78, true;
    UNSTABLE_OFFSET_COMMIT = 88, true;
    THROTTLING_QUOTA_EXCEEDED = 89, true;
    UNKNOWN_TOPIC_ID = 100, true;
    INCONSISTENT_TOPIC_ID = 103, true;
    FETCH_SESSION_TOPIC_ID_ERROR = 106, true;
}

impl Code {
    /// Returns the next step for a user.
    pub const fn advice(self) -> &'static str {
        match self {
            Self::TOPIC_AUTHORIZATION_FAILED => {
                "allow this user Read, Describe and DescribeConfigs on the topic"
            }
            Self::GROUP_AUTHORIZATION_FAILED => "allow this user Describe on the group",
            Self::CLUSTER_AUTHORIZATION_FAILED => "allow this user Describe on the cluster",
            Self::UNKNOWN_TOPIC_OR_PARTITION | Self::UNKNOWN_TOPIC_ID => {
                "if the topic was deleted there, leave it out"
            }
            Self::INVALID_TOPIC_EXCEPTION => {
                "no topic has such a name. Separate names by spaces, and put a * only at the end"
            }
            Self::UNKNOWN_SERVER_ERROR => "if that lasts, read the broker's log",
            _ if self.is_retriable() => "try again",
            _ => "read the broker's log",
        }
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(name) => f.write_str(name),
            None => write!(f, "the error {}", self.0),
        }
    }
}

impl fmt::Debug for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
