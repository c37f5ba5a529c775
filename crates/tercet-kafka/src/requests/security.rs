//! The requests about ACLs, quotas and SCRAM users. Tercet has none of these, so each response
//! follows from its request alone: a question finds nothing, and a change is refused with the next
//! step.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use super::Request;
use crate::code::{Code, Refusal};
use crate::wire::{Reader, Writer};

pub(crate) const CODES: &[Code] = &[
    Code::SecurityDisabled,
    Code::ResourceNotFound,
    Code::UnsupportedSaslMechanism,
    Code::PolicyViolation,
];

const NO_ACLS: &str = "there are no ACLs: limit a client with tercet token --may and --prefix";
const NO_QUOTAS: &str =
    "there are no quotas: the table [limits] of the configuration limits clients";
const NO_SCRAM: &str = "there is no SCRAM: use the mechanism PLAIN, with a token as the password";

/// The kinds and names of the clients to which a quota applies.
pub type Entity = Vec<(String, Option<String>)>;

fn refuse<'w>(w: &'w mut Writer, refusal: &Refusal) -> &'w mut Writer {
    w.code(refusal.code).message(Some(refusal))
}

/// Takes ACLs or their filters, and returns their number.
fn count_acls(r: &mut Reader) -> Option<usize> {
    // The type, the name and the kind of pattern of a resource; a principal and a host; and one
    // byte each for the operation and the permission.
    let acl = |r: &mut Reader| {
        Some((r.i8()?, r.string()?, r.since(1, Reader::i8)?, r.string()?, r.string()?, r.i16()?))
    };
    Some(r.structs(acl)?.len())
}

/// Asks for ACLs. Programs know the refusal from a Kafka without an authorizer.
pub mod describe_acls {
    pub(crate) use super::CODES;
    use super::*;

    pub(crate) fn decode(_: &mut Reader) -> Option<Request> {
        Some(Request::DescribeAcls)
    }

    pub(crate) fn encode(w: &mut Writer) -> &mut Writer {
        refuse(w.throttle(0), &Code::SecurityDisabled.because(NO_ACLS)).empty_array()
    }
}

/// Creates so many ACLs.
pub mod create_acls {
    pub(crate) use super::CODES;
    use super::*;

    pub(crate) fn decode(r: &mut Reader) -> Option<Request> {
        count_acls(r).map(Request::CreateAcls)
    }

    pub(crate) fn encode<'w>(w: &'w mut Writer, count: &usize) -> &'w mut Writer {
        w.throttle(0).structs(&vec![&Code::SecurityDisabled.because(NO_ACLS); *count], |w, why| {
            refuse(w, why)
        })
    }
}

/// Deletes the ACLs that match so many filters.
pub mod delete_acls {
    pub(crate) use super::CODES;
    use super::*;

    pub(crate) fn decode(r: &mut Reader) -> Option<Request> {
        count_acls(r).map(Request::DeleteAcls)
    }

    pub(crate) fn encode<'w>(w: &'w mut Writer, count: &usize) -> &'w mut Writer {
        w.throttle(0).structs(&vec![&Code::SecurityDisabled.because(NO_ACLS); *count], |w, why| {
            refuse(w, why).empty_array()
        })
    }
}

/// Asks for quotas.
pub mod describe_client_quotas {
    pub(crate) use super::CODES;
    use super::*;

    pub(crate) fn decode(_: &mut Reader) -> Option<Request> {
        Some(Request::DescribeClientQuotas)
    }

    pub(crate) fn encode(w: &mut Writer) -> &mut Writer {
        w.throttle(0).code(Code::None).message(None).empty_array()
    }
}

/// Changes quotas.
pub mod alter_client_quotas {
    pub(crate) use super::CODES;
    use super::*;

    pub(crate) fn decode(r: &mut Reader) -> Option<Request> {
        let entry = |r: &mut Reader| {
            let entity = r.structs(|r| Some((r.string()?, r.nullable_string()?)))?;
            let _changes = r.structs(|r| Some((r.string()?, r.i64()?, r.bool()?)))?;
            Some(entity)
        };
        r.structs(entry).map(Request::AlterClientQuotas)
    }

    pub(crate) fn encode<'w>(w: &'w mut Writer, entities: &[Entity]) -> &'w mut Writer {
        let why = &Code::PolicyViolation.because(NO_QUOTAS);
        w.throttle(0).structs(entities, |w, entity| {
            refuse(w, why)
                .structs(entity, |w, (kind, name)| w.string(kind).nullable_string(name.as_deref()))
        })
    }
}

/// Asks for the credentials of some users, or of all.
pub mod describe_user_scram_credentials {
    pub(crate) use super::CODES;
    use super::*;

    pub(crate) fn decode(r: &mut Reader) -> Option<Request> {
        r.structs(Reader::string).map(Request::DescribeUserScramCredentials)
    }

    pub(crate) fn encode<'w>(w: &'w mut Writer, users: &[String]) -> &'w mut Writer {
        let why = &Code::ResourceNotFound.because(NO_SCRAM);
        w.throttle(0)
            .code(Code::None)
            .message(None)
            .structs(users, |w, user| refuse(w.string(user), why).empty_array())
    }
}

/// Deletes and stores the credentials of users.
pub mod alter_user_scram_credentials {
    pub(crate) use super::CODES;
    use super::*;

    pub(crate) fn decode(r: &mut Reader) -> Option<Request> {
        let deleted = r.structs(|r| Some((r.string()?, r.i8()?).0))?;
        let stored =
            r.structs(|r| Some((r.string()?, r.i8()?, r.i32()?, r.bytes()?, r.bytes()?).0))?;
        Some(Request::AlterUserScramCredentials([deleted, stored].concat()))
    }

    pub(crate) fn encode<'w>(w: &'w mut Writer, users: &[String]) -> &'w mut Writer {
        let why = &Code::UnsupportedSaslMechanism.because(NO_SCRAM);
        w.throttle(0).structs(users, |w, user| refuse(w.string(user), why))
    }
}
