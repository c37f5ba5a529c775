//! Errors as faults of XML-RPC. A fault has a stable code, and the text `REASON: why (outcome)`.

use dxr::Fault;
use tercet_client::{ApiError, Outcome, Reason};

use super::values::is_xml;

/// A kind of fault in the call itself. XML-RPC servers share these codes
/// (<https://xmlrpc-epi.sourceforge.net/specs/rfc.fault_codes.php>).
#[derive(Clone, Copy)]
pub(super) struct CallFault {
    pub(super) code: i32,
    pub(super) name: &'static str,
}

pub(super) const NOT_A_CALL: CallFault = CallFault { code: -32700, name: "PARSE_ERROR" };
pub(super) const BAD_ENCODING: CallFault = CallFault { code: -32701, name: "UNSUPPORTED_ENCODING" };
pub(super) const UNKNOWN_METHOD: CallFault = CallFault { code: -32601, name: "UNKNOWN_METHOD" };
pub(super) const BAD_PARAMS: CallFault = CallFault { code: -32602, name: "INVALID_PARAMS" };

/// Returns the fault for an error of the API.
pub(super) fn fault_of(error: &ApiError) -> Fault {
    fault(code_of(error.reason), error.reason.as_str(), &error.message, error.outcome)
}

/// Returns the fault for a call that was not carried out.
pub(super) fn fault_in_call(kind: CallFault, why: &str) -> Fault {
    fault(kind.code, kind.name, why, Outcome::NotAppended)
}

pub(super) fn bad_params(why: &str) -> Fault {
    fault_in_call(BAD_PARAMS, why)
}

/// Returns a fault. `why` must not quote the request.
fn fault(code: i32, name: &str, why: &str, outcome: Outcome) -> Fault {
    let why = why.replace(|c| !is_xml(c), "?");
    Fault::new(code, format!("{name}: {why} ({outcome})"))
}

/// Returns the code of a reason. Codes are as stable as names: a code is never used for another
/// reason.
pub(super) const fn code_of(reason: Reason) -> i32 {
    match reason {
        Reason::Conflict => 1,
        Reason::NoLeader => 2,
        Reason::NotLeader => 3,
        Reason::LeadershipLost => 4,
        Reason::Deadline => 5,
        Reason::Overloaded => 6,
        Reason::DiskFull => 7,
        Reason::KeyReused => 8,
        Reason::KeyExpired => 9,
        Reason::TooLarge => 10,
        Reason::Invalid => 11,
        Reason::Future => 12,
        Reason::Trimmed => 13,
        Reason::Quarantined => 14,
        Reason::WrongCluster => 15,
        Reason::Unauthenticated => 17,
        Reason::Forbidden => 18,
        Reason::SlotTaken => 19,
        Reason::AddressTaken => 20,
        Reason::TooMany => 21,
        Reason::StillAlive => 22,
        Reason::NotAMember => 23,
        Reason::LastVoter => 24,
        Reason::ChangePending => 25,
        Reason::NoQuorumAfter => 26,
        Reason::UpgradeBlocked => 27,
        Reason::UpgradeNeeded => 28,
        Reason::NotFound => 29,
        Reason::Exists => 30,
        Reason::Recreated => 31,
        Reason::Repairing => 32,
        Reason::StillNeeded => 33,
        Reason::Partitioned => 34,
        Reason::Internal | _ => 16,
    }
}
