//! The real client of S3 against a mock on loopback, for the faults that no real server shows on demand.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::Barrier;

use super::stores::{Fate, fill, read};
use crate::Error;
use crate::store::s3::Bucket;

#[derive(Default)]
struct Mock {
    objects: BTreeMap<String, Vec<u8>>,
    fates: VecDeque<Fate>,
    /// The statuses with which a PUT is refused without a checksum, and with one.
    refusals: [Option<u16>; 2],
    puts: usize,
    /// Whether the first answer to each GET breaks off in its body, and the paths where it has.
    cuts_bodies: bool,
    cut: Vec<String>,
    /// Each GET of a file but the first waits here.
    barrier: Option<Arc<Barrier>>,
}

impl Mock {
    /// Returns the status and the body, or `None` to reset the connection.
    fn answer(&mut self, head: &str, path: &str, body: Vec<u8>) -> Option<(u16, Vec<u8>)> {
        let key = path.trim_start_matches("/bucket/");
        if head.starts_with("put") {
            return self.put(head, key, body).map(|status| (status, Vec::new()));
        }
        Some(if !head.starts_with("get") {
            (403, Vec::new())
        } else if path.contains("list-type") {
            let rest = "<Size>0</Size><LastModified>2026-01-01T00:00:00Z</LastModified>";
            let all: Vec<_> = self
                .objects
                .keys()
                .map(|key| format!("<Contents><Key>{key}</Key>{rest}</Contents>"))
                .collect();
            (200, format!("<ListBucketResult>{}</ListBucketResult>", all.concat()).into())
        } else {
            self.objects.get(key).map_or((404, Vec::new()), |bytes| (200, bytes.clone()))
        })
    }

    fn put(&mut self, head: &str, key: &str, body: Vec<u8>) -> Option<u16> {
        self.puts += 1;
        if let Some(status) = self.refusals[usize::from(head.contains("\nx-amz-checksum-sha256: "))]
        {
            return Some(status);
        }
        match self.fates.pop_front().unwrap_or(Fate::Done) {
            Fate::RequestLost => None,
            Fate::Conflict => Some(409),
            _ if self.objects.contains_key(key) => Some(412),
            fate @ (Fate::Done | Fate::AnswerLost) => {
                self.objects.insert(key.to_owned(), body);
                (fate == Fate::Done).then_some(200)
            }
        }
    }
}

/// Answers one request.
async fn serve(stream: TcpStream, mock: Arc<Mutex<Mock>>) -> io::Result<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await? > 2 {}
    head.make_ascii_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    stream.read_exact(&mut body).await?;
    let path = head.split(' ').nth(1).unwrap_or_default().to_owned();
    let (answer, is_cut, barrier) = {
        let mut mock = mock.lock().unwrap();
        let is_cut = mock.cuts_bodies && !mock.cut.contains(&path);
        mock.cut.extend(is_cut.then(|| path.clone()));
        (mock.answer(&head, &path, body), is_cut, mock.barrier.clone())
    };
    if let Some(barrier) =
        barrier.filter(|_| path.ends_with(".backup") && !path.ends_with("01.backup"))
    {
        barrier.wait().await;
    }
    let Some((status, body)) = answer else { return stream.get_ref().set_zero_linger() };
    let fixed = "connection: close\r\netag: \"1\"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT";
    let head = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n{fixed}\r\n\r\n", body.len());
    stream.write_all(&[head.as_bytes(), &body[..body.len() >> usize::from(is_cut)]].concat()).await
}

fn variables(endpoint: &str) -> [(String, String); 8] {
    [
        ("AWS_ENDPOINT_URL", endpoint),
        // A proxy of the environment must not get the requests.
        ("AWS_PROXY_URL", endpoint),
        ("AWS_PROXY_EXCLUDES", "127.0.0.1"),
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test"),
        ("AWS_SESSION_TOKEN", "test"),
        ("AWS_REGION", "test"),
        ("AWS_TIMEOUT", "5min"),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()))
}

/// The mock runs as long as the runtime. Its client has static keys, and knows no other endpoint.
fn start(mock: Mock) -> (Runtime, Arc<Mutex<Mock>>, Arc<Bucket>) {
    start_with(mock, str::to_owned)
}

/// `spell` changes the value of each variable.
fn start_with(
    mock: Mock,
    spell: impl Fn(&str) -> String,
) -> (Runtime, Arc<Mutex<Mock>>, Arc<Bucket>) {
    let (runtime, mock) = (Runtime::new().unwrap(), Arc::new(Mutex::new(mock)));
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let variables = variables(&format!("http://{}", listener.local_addr().unwrap()))
        .map(|(name, value)| (name, spell(&value)));
    let shared = Arc::clone(&mock);
    runtime.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, Arc::clone(&shared)));
        }
    });
    (runtime, mock, Arc::new(Bucket::with_variables("s3://bucket/b", &variables).unwrap()))
}

#[test]
fn resets_and_conflicts_end_neither_a_backup_nor_a_read() {
    let fates = [Fate::RequestLost, Fate::Conflict, Fate::AnswerLost, Fate::Done].repeat(2).into();
    let (_runtime, mock, bucket) = start(Mock { fates, ..Mock::default() });
    fill(bucket.clone(), &["x"; 2]).unwrap();
    assert_eq!(mock.lock().unwrap().puts, 10);
    mock.lock().unwrap().cuts_bodies = true;
    assert_eq!(read(bucket), 2);
}

#[test]
fn a_server_may_require_checksums_or_refuse_them() {
    for (refusals, puts) in [([Some(400), None], 4), ([None, Some(400)], 5)] {
        let (_runtime, mock, bucket) = start(Mock { refusals, ..Mock::default() });
        fill(bucket.clone(), &["x"; 2]).unwrap();
        assert_eq!(read(bucket), 2);
        assert_eq!(mock.lock().unwrap().puts, puts);
    }
}

#[test]
fn a_final_refusal_is_not_repeated() {
    for (status, puts) in [(400, 2), (403, 1), (404, 1)] {
        let (_runtime, mock, bucket) =
            start(Mock { refusals: [Some(status); 2], ..Mock::default() });
        assert!(matches!(fill(bucket, &["x"]), Err(Error::Storage(_))), "{status}");
        assert_eq!(mock.lock().unwrap().puts, puts);
    }
}

#[test]
fn a_reader_has_32_requests_in_flight() {
    let (_runtime, mock, bucket) = start(Mock::default());
    fill(bucket.clone(), &["x"; 33]).unwrap();
    mock.lock().unwrap().barrier = Some(Arc::new(Barrier::new(32)));
    assert_eq!(read(bucket), 33);
}

#[test]
fn line_ends_around_a_variable_are_ignored() {
    for (before, after) in [("", "\n"), ("", "\r"), ("\u{feff}", "\r\n"), (" ", "\t")] {
        let (_runtime, _, bucket) =
            start_with(Mock::default(), |value| format!("{before}{value}{after}"));
        fill(bucket.clone(), &["x"]).unwrap();
        assert_eq!(read(bucket), 1);
    }
}

/// Opening a bucket sends no request.
#[test]
fn a_wrong_variable_is_named() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    for (name, value, why) in [
        ("AWS_SESSION_TOKEN", "secret\nwrapped", "line break"),
        ("AWS_ENDPOINT_URL", &*format!("{endpoint} # local"), "a URL"),
        ("AWS_ENDPOINT_URL_S3", &*format!("{endpoint}000"), "a URL"),
        ("AWS_ENDPOINT_URL", "", "a URL"),
        ("AWS_TIMEOUT", "30", "needs a unit"),
        ("AWS_CONNECT_TIMEOUT", "soon", "not a duration"),
        ("AWS_UNSIGNED_PAYLOAD", "maybe", "boolean"),
    ] {
        let all = [&variables(&endpoint)[..], &[(name.to_owned(), value.to_owned())]].concat();
        let Err(Error::Usage(said)) = Bucket::with_variables("s3://bucket/b", &all) else {
            panic!("{name}={value} passes")
        };
        assert!(said.contains(name) && said.contains(why) && !said.contains("secret"), "{said}");
    }
}
