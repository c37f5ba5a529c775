//! The start of a connection: the versions, and a login by SASL PLAIN with a token as the password.
//!
//! A *proof* says who the client is: a token, or a certificate. A connection may have it from TLS,
//! or need none. So its client is admitted at once if possible, and again after each login. If that
//! fails, the connection ends only at the first request that needs a proof.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Once};

use bytes::Bytes;
use tercet_client::{ApiError, ClusterUrl, Reason, random_u64};
use tercet_kafka::cluster::Login;
use tercet_kafka::{Code, Request, RequestHeader, Response};
use tercet_streams::ProducerConnection;
use tokio::sync::watch;

use super::frames::{LOGIN_BYTES_MAX, RequestFrame, RequestReader, ResponseWriter};
use super::{ArrivedRequest, decoded, invalid, next_request};
use crate::kafka::{Client, Endpoint};
use crate::net::Arrival;
use crate::security::Proof;
use crate::service::cluster::clients::Caller;

/// A connection whose client is admitted.
pub(super) struct LoggedIn {
    pub(super) client: Arc<Client>,
    /// Its first request that needs a proof, which has no answer yet.
    pub(super) first: ArrivedRequest,
}

/// Answers the requests that need no proof, until one arrives that does.
pub(super) async fn log_in(
    endpoint: &Endpoint,
    arrival: &mut Arrival,
    input: &mut RequestReader,
    output: &mut ResponseWriter,
) -> io::Result<LoggedIn> {
    let mut client = admit(endpoint, arrival);
    let mut is_java = false;
    loop {
        let ArrivedRequest { header, request, taken } =
            next_request(input, client.as_ref().ok()).await?;
        if let Request::ApiVersions { software, cluster } = request {
            is_java = software == "apache-kafka-java";
            output.send(endpoint.port.versions(cluster).encode_in_pieces(&header)).await?;
            continue;
        }
        // Any other request but a handshake needs a proof, and ends this phase.
        let Request::SaslHandshake(mechanism) = request else {
            let mut client = client.map_err(|error| invalid(error.message))?;
            client.is_java = is_java;
            client.context.node.caller = Some(Caller::new(&header.client_id, client.from, "kafka"));
            let first = ArrivedRequest { header, request, taken };
            return Ok(LoggedIn { client: Arc::new(client), first });
        };
        drop(taken);
        let refusal = match &client {
            // `Proof::Plain` means a connection without TLS, and not the mechanism PLAIN.
            // The client must not send its token without TLS.
            Err(error) if matches!(arrival.proof, Proof::Plain) => Some(error.message.as_str()),
            _ if mechanism != "PLAIN" => Some("the only SASL mechanism is PLAIN"),
            _ => None,
        };
        let code = if refusal.is_some() { Code::UnsupportedSaslMechanism } else { Code::None };
        output.send(Response::SaslHandshake(code).encode_in_pieces(&header)).await?;
        if let Some(why) = refusal {
            return Err(invalid(why));
        }
        client = Ok(authenticate(endpoint, arrival, header.version, input, output).await?);
    }
}

/// Returns the client with the proof that the connection has now.
fn admit(endpoint: &Endpoint, arrival: &Arrival) -> Result<Client, ApiError> {
    let Endpoint { port, listener } = endpoint.clone();
    let principal = port.context.node.guard.principal(&arrival.proof).map_err(|mut error| {
        if matches!(arrival.proof, Proof::Plain | Proof::Missing) {
            error.message =
                "this cluster needs security.protocol=SASL_SSL and the mechanism PLAIN, with a \
                 token as the password, or a client certificate if it accepts those"
                    .to_owned();
        }
        error
    })?;
    arrival.connection.note_proof(arrival.proof.clone());
    arrival.connection.assign(&principal.name)?;
    let principal = Arc::new(principal);
    let context = port.context.for_principal(Arc::clone(&principal));
    // The log compares this index with that of a producer's last request, to recognise a delayed
    // one. No request for a transaction is older: a client first waits for the versions or a login.
    let opened_at = context.node.catalog_index.load(Ordering::Relaxed);
    Ok(Client {
        read_requests: context.intake.read_requests.share_of(&principal.name),
        port,
        listener,
        context,
        principal,
        from: arrival.from,
        connection: ProducerConnection { id: random_u64(), opened_at },
        lacks_topic: Once::new(),
        consumer: Default::default(),
        has_closed: watch::Sender::new(false),
        is_java: false,
    })
}

/// Takes the token, and answers it. After version 0 of the handshake, it comes in a bare frame.
async fn authenticate(
    endpoint: &Endpoint,
    arrival: &mut Arrival,
    handshake_version: i16,
    input: &mut RequestReader,
    output: &mut ResponseWriter,
) -> io::Result<Client> {
    let RequestFrame { bytes, taken: _taken } = input.next(LOGIN_BYTES_MAX, None).await?;
    let (header, login) = match handshake_version {
        0 => (None, Login(bytes)),
        _ => match decoded(bytes)? {
            (header, Request::SaslAuthenticate(login)) => (Some(header), login),
            (header, _) => return Err(invalid(format!("{:?} comes within a login", header.api))),
        },
    };
    // A node that needs no TLS needs no token either, as on its client port.
    if !matches!(arrival.proof, Proof::Plain) {
        arrival.proof = proof_in(&login);
    }
    let client = admit(endpoint, arrival);
    let response = answer_to_login(header.as_ref(), client.as_ref().err());
    output.send(vec![response]).await?;
    client.map_err(|error| invalid(error.message))
}

fn proof_in(login: &Login) -> Proof {
    let Some(password) = login.password() else {
        return Proof::Unreadable("this is no message of SASL PLAIN");
    };
    // Without `--bearer`, `tercet token` prints a URL that holds the token.
    match password.parse::<ClusterUrl>() {
        Ok(url) => Proof::Token(url.token),
        Err(_) => Proof::Token(password.trim().to_owned()),
    }
}

/// Returns the bytes that answer a token, if any do. `header` is `None` after a bare frame.
fn answer_to_login(header: Option<&RequestHeader>, refusal: Option<&ApiError>) -> Bytes {
    let encode = |result, header| Bytes::from(Response::SaslAuthenticate(result).encode(header));
    match (header, refusal) {
        // An empty frame accepts the token.
        (None, None) => Bytes::from_static(&[0; 4]),
        (None, Some(_)) => Bytes::new(),
        (Some(header), None) => encode(Ok(()), header),
        // Clients give up after a failed login, but a lack of connections is temporary.
        (Some(_), Some(error)) if error.reason == Reason::Overloaded => Bytes::new(),
        (Some(header), Some(error)) => {
            encode(Err(Code::SaslAuthenticationFailed.because(&error.message)), header)
        }
    }
}
