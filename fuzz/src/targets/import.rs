//! The input of an import: the responses of the source, and the properties that say how to reach it.

use tercet_import::for_fuzzing::{KINDS, properties, response};

use super::{KIB, MIB};
use crate::Target;

pub(super) const RESPONSE: Target = Target {
    name: "source_response",
    about: "a response of the Kafka that is imported: read, or malformed",
    run: |input| _ = response(input),
    seeds: responses,
    words: Vec::new,
    bytes_max: 4 * KIB,
    memory_max: MIB,
};

pub(super) const PROPERTIES: Target = Target {
    name: "source_properties",
    about: "a Kafka client's properties: taken or refused, and no password is shown",
    run: read_properties,
    seeds: || FILES.map(Vec::from).into(),
    words: || {
        FILES.iter().flat_map(|file| file.split(['\n', '=', ' '])).map(str::to_owned).collect()
    },
    bytes_max: 4 * KIB,
    memory_max: MIB,
};

/// Each `~` stands for the password. It has a character that no host has, because hosts are shown.
const PASSWORD: &str = "hunter*2";

const FILES: [&str; 3] = [
    "bootstrap.servers=a:1,[::1]:2\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanisms=PLAIN\n\
     sasl.username=al\nsasl.password=~",
    "bootstrap.servers=a\\:1\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n\
     sasl.jaas.config=ScramLoginModule required \\\n username='\\u00e4' password=\"~\\\\101\";",
    "metadata.broker.list=a\nsecurity.protocol=SSL\nssl.key.location=~\n\
     ssl.ca.pem=-----BEGIN CERTIFICATE----- AQID -----END CERTIFICATE-----",
];

/// Zeros are an empty response in the older encoding. Ones and twos are short arrays in the newer one.
fn responses() -> Vec<Vec<u8>> {
    let seeds = (0..KINDS).flat_map(|kind| {
        [(0, 0), (8, 1), (8, 2)].map(|(version, byte)| [&[kind, version][..], &[byte; 96]].concat())
    });
    seeds.chain([[&[KINDS - 1, 0][..], b"r=nonce+,s=AQID,i=4096"].concat()]).collect()
}

fn read_properties(input: &[u8]) {
    let Ok(text) = tercet_text::decode(input) else { return };
    let shown = properties(&text.replace('~', PASSWORD));
    assert!(!shown.contains(PASSWORD), "{shown}");
    assert!(!shown.contains(|c: char| c.is_control() && c != '\n'), "{shown:?}");
}
