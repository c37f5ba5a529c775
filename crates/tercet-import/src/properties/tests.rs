//! Files as users have them, and files with a password in the wrong place.

use proptest::prelude::*;

use super::*;
use crate::for_fuzzing;

const SASL: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n";
const MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";

fn parse(rest: &str) -> Result<Properties, String> {
    Properties::parse(&format!("bootstrap.servers=a:1\n{rest}"), true)
}

fn password(rest: &str) -> String {
    parse(&format!("{SASL}{rest}")).unwrap().login.unwrap().password
}

#[test]
fn a_file_reads_the_same_however_it_was_saved() {
    let text = format!(
        "# a comment \\\n! another\nbootstrap.servers = a\\:1, \\\n  SASL_PLAINTEXT://[::1]:2,c,\n\
         security.protocol : sasl_plaintext \nsasl.mechanisms SCRAM-SHA-512\nacks=\\uall\n\
         sasl.jaas.config={MODULE} required \\\n\tusername=al \\\n\tpassword='p\\u00e4; w';\n"
    );
    let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let file = tempfile::NamedTempFile::new().unwrap();
    let wide = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.into_bytes(), marked.into_bytes(), wide] {
        std::fs::write(&file, bytes).unwrap();
        let it = Properties::read(file.path()).unwrap();
        assert_eq!(it.servers(), ["a:1", "[::1]:2", "c:9092"]);
        assert_eq!((it.protocol(), it.warnings()), ("SASL_PLAINTEXT", &[][..]));
        let Login { mechanism, user, password } = it.login.unwrap();
        assert_eq!((mechanism, &*user, &*password), ("SCRAM-SHA-512", "al", "pä; w"));
    }
}

#[test]
fn a_backslash_means_what_it_means_to_the_client_that_has_the_property() {
    assert_eq!(password("sasl.password=a\\tb\\\nsasl.username=al"), r"a\tb\");
    let jaas =
        format!(r#"sasl.jaas.config={MODULE} required username=al password="\\\\\\"\\101";"#);
    assert_eq!(password(&jaas), r#"\"A"#);
}

#[test]
fn a_login_may_have_comments_outside_of_its_quotes() {
    for login in [
        "/* old */ MODULE required username=al password='a//b/*c*/';",
        "MODULE/**/required username=al/* password='x' */password /**/ = /**/ 'a//b/*c*/';",
        "MODULE required // password='x' \\n username=al password='a//b/*c*/'; // the end",
        "MODULE required username=al password='a//b/*c*/'; /* not closed",
    ] {
        let line = format!("sasl.jaas.config={}", login.replace("MODULE", MODULE));
        assert_eq!(password(&line), "a//b/*c*/", "{login}");
    }
}

#[test]
fn what_cannot_be_used_is_refused_by_name() {
    let jaas = |text: &str| format!("{SASL}sasl.jaas.config={text}");
    let tls = |text: &str| format!("security.protocol=SSL\n{text}");
    for (text, expected) in [
        ("bootstrap.servers=".to_owned(), "bootstrap.servers is missing"),
        ("metadata.broker.list=al:pw@a:1".into(), "line 2: bootstrap.servers must be HOST:PORT"),
        ("security.protocol=TLS".into(), "security.protocol must be just one of PLAINTEXT, SSL"),
        ("security.protocol=SASL_SSL".into(), "sasl.mechanism is missing"),
        ("config.providers=file".into(), "config.providers is not supported"),
        (format!("{SASL}sasl.mechanism=OAUTHBEARER"), "OAUTHBEARER and AWS_MSK_IAM are not"),
        (format!("{SASL}sasl.username=al\nsasl.pasword=x"), "did you mean sasl.password?"),
        (format!("{SASL}sasl.login.class=X"), "sasl.login.class names a class"),
        (jaas("${file:/a:b}"), "sasl.jaas.config uses a config provider"),
        (jaas("Krb5LoginModule required useKeyTab=true;"), "needs PlainLoginModule or Scram"),
        (jaas("ScramLoginModule required username=a password=b tokenauth=true;"), "has tokenauth"),
        (jaas("PlainLoginModule required\n username=a password=b;"), "with a backslash"),
        (jaas("PlainLoginModule required username=“a” password=“b”;"), "straight quotes"),
        (tls("enable.ssl.certificate.verification=false"), "a broker is always verified"),
        (tls("ssl.ca.pem=-----BEGIN CERTIFICATE-----\nAQID"), "ssl.ca.pem has no whole cert"),
    ] {
        let error = parse(&text).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn a_store_is_refused_with_the_command_that_converts_it() {
    let directory = tempfile::tempdir().unwrap();
    let (ca, store) = (directory.path().join("ca.pem"), directory.path().join("my store"));
    let made = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
    std::fs::write(&ca, made.cert.pem()).unwrap();
    let (jks, pkcs12) =
        (&b"\xfe\xed\xfe\xed\0\0\0\x02"[..], &b"\x30\x82\x04\0\x02\x01\x03\x30"[..]);
    let encrypted =
        b"-----BEGIN ENCRYPTED PRIVATE KEY-----\nAQID\n-----END ENCRYPTED PRIVATE KEY-----";
    for (name, bytes, command) in [
        ("ssl.truststore.location", jks, "keytool -list -rfc -keystore FILE > ca.pem"),
        ("ssl.truststore.location", pkcs12, "keytool -list -rfc -keystore FILE > ca.pem"),
        ("ssl.ca.location", made.cert.der(), "openssl x509 -inform der -in FILE"),
        ("ssl.keystore.location", jks, "keytool -importkeystore -srckeystore FILE"),
        ("ssl.keystore.location", pkcs12, "openssl pkcs12 -in FILE -nodes"),
        ("ssl.keystore.location", encrypted, "openssl pkey -in FILE"),
    ] {
        std::fs::write(&store, bytes).unwrap();
        let (ca, store) = (ca.display(), store.display());
        let text = format!("security.protocol=SSL\nssl.truststore.location={ca}\n{name}={store}");
        let error = parse(&text).unwrap_err();
        assert!(error.starts_with(&format!("line 4: {name} ")), "{error}");
        assert!(error.contains(&command.replace("FILE", &format!("'{store}'"))), "{error}");
    }
}

#[test]
fn pem_may_stand_in_a_property_in_any_layout() {
    let made = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
    for line_end in ["\\\n", " \\\n  ", "\\n\\\n", "\\n", " "] {
        let [cert, key] = [made.cert.pem(), made.signing_key.serialize_pem()]
            .map(|pem| pem.trim().replace('\n', line_end));
        for [authorities, chain, private] in [
            ["ssl.ca.pem", "ssl.certificate.pem", "ssl.key.pem"],
            ["ssl.truststore.certificates", "ssl.keystore.certificate.chain", "ssl.keystore.key"],
        ] {
            let text = format!("{authorities}={cert}\n{chain}={cert}\n{private}={key}");
            let tls = parse(&format!("security.protocol=SSL\n{text}")).unwrap().tls.unwrap();
            assert!(tls.client_auth_cert_resolver.has_certs());
        }
    }
}

#[test]
fn only_lines_that_may_matter_get_a_warning() {
    let text = "linger.ms=5\ngroup.id=g\nssl.truststore.type=PEM\nsecurity.protocl=SSL\n\
                consumer.client.id=a\nsasl.kerberos.service.name=k\nssl.crl.location=a\n\
                sasl.username=al\nbootstrap.servers=b:2";
    assert_eq!(
        parse(text).unwrap().warnings(),
        [
            "line 8: ssl.crl.location is ignored",
            "line 10: bootstrap.servers replaces that of line 1",
            "line 5: the name is unknown: did you mean security.protocol?",
            "line 6: the name is unknown: did you mean client.id?",
            "line 7: this property of security is ignored",
            "line 9: sasl.username has no effect, because security.protocol is PLAINTEXT",
        ]
    );
}

#[test]
fn a_path_that_has_swallowed_the_next_line_is_not_shown() {
    let text = "security.protocol=SSL\nssl.truststore.location=dir\\\nssl.key.password=hunter2";
    let error = parse(text).unwrap_err();
    assert!(error.contains("cannot be read") && !error.contains("hunter2"), "{error}");
}

fn piece() -> impl Strategy<Value = String> {
    let names: Vec<_> = [RAW, &ESCAPED[1..], IGNORED].concat();
    let words = vec![
        "hunter2",
        "\n",
        "\\\n",
        "=",
        " ",
        "\\u",
        "\\",
        "\"",
        ";",
        "/*",
        "*/",
        "//",
        "-----BEGIN ",
        "é",
    ];
    prop_oneof![
        1 => proptest::sample::select(names).prop_map(|name| format!("\n{name}")),
        3 => proptest::sample::select(words).prop_map(str::to_owned),
    ]
}

proptest! {
    #![proptest_config(crate::seeded())]

    #[test]
    fn no_message_shows_a_password_wherever_it_stands(
        protocol in proptest::sample::select(vec!["PLAINTEXT", "SSL", "SASL_PLAINTEXT"]),
        jaas in proptest::sample::select(vec!["", "sasl.jaas.config=PlainLoginModule required "]),
        pieces in proptest::collection::vec(piece(), 0..24),
    ) {
        let head = format!("bootstrap.servers=a:1\n{SASL}security.protocol={protocol}\n{jaas}");
        prop_assert!(!for_fuzzing::properties(&(head + &pieces.concat())).contains("hunter2"));
    }

    #[test]
    fn any_password_can_be_written_for_java(secret in "\\PC{0,12}") {
        let quoted = secret.replace('\\', r"\\").replace('"', "\\\"");
        let escaped: String = quoted.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect();
        let line = format!("sasl.jaas.config={MODULE} required username=al password=\"{escaped}\";");
        prop_assert_eq!(password(&line), secret);
    }
}

#[test]
fn latin_1_is_refused_with_its_line() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let read = |line: &[u8]| {
        std::fs::write(&file, [b"bootstrap.servers=a:1\n", line].concat()).unwrap();
        Properties::read(file.path()).map(drop).map_err(|why| why.to_string())
    };
    assert!(read(b" # J\xfcrgen").unwrap_err().contains("line 2 is not UTF-8"));
    assert!(read(b"client.id=J\xfcrgen").unwrap_err().contains("line 2 is not UTF-8"));
}
