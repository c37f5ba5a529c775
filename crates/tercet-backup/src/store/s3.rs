//! A backup in a bucket. The variables `AWS_…` say where it is, and who asks.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};
use object_store::path::Path;
use object_store::{
    BackoffConfig, ClientConfigKey, ObjectStore as _, ObjectStoreExt as _, PutMode, PutResult,
    RetryConfig,
};
use tercet_text::{decode, parse_duration, show_duration};

use super::{Fetched, S3, Store};
use crate::error::Error;

/// How long a request is repeated, so that a restart of the server goes unnoticed.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the library repeats a request, such as one page of a listing. It does not repeat a conditional
/// PUT after a reset or a timeout.
const LIBRARY_RETRY_TIMEOUT: Duration = Duration::from_secs(5);
/// The most files that are fetched at once.
const CONCURRENCY: usize = 32;
/// The time limit of one request. A file must get through a thin link in it.
const REQUEST_TIMEOUT: &str = "5min";

#[derive(Debug)]
pub(crate) struct Bucket {
    store: AmazonS3,
    /// The same with a checksum on each PUT, which Object Lock requires.
    with_checksum: AmazonS3,
    /// Whether the server has refused a file with a checksum, and taken it without.
    refuses_checksums: AtomicBool,
    prefix: Path,
    url: String,
}

impl Bucket {
    pub(super) fn open(url: &str) -> Result<Self, Error> {
        let variables = Vec::from_iter(
            std::env::vars_os()
                .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok())),
        );
        Self::with_variables(url, &variables)
    }

    pub(crate) fn with_variables(url: &str, variables: &[(String, String)]) -> Result<Self, Error> {
        let usage = |why: &dyn std::fmt::Display| Error::Usage(format!("{url}: {why}"));
        let rest = &url[S3.len()..];
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if bucket.is_empty()
            || !bucket.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
        {
            return Err(usage(
                &"write s3://BUCKET/PREFIX, and name the server in AWS_ENDPOINT_URL",
            ));
        }
        let prefix = Path::parse(prefix).map_err(|error| usage(&error))?;
        let mut builder = AmazonS3Builder::new()
            .with_config(Key::Client(ClientConfigKey::Timeout), REQUEST_TIMEOUT);
        for (name, value) in variables {
            builder = with_variable(builder, name, value)
                .map_err(|why| usage(&format!("{name}: {why}")))?;
        }
        builder = builder.with_bucket_name(bucket);
        let has = |keys: &[Key]| keys.iter().all(|key| builder.get_config_value(key).is_some());
        // The library would otherwise wait for a metadata service that most machines do not have.
        let has_credentials = has(&[Key::AccessKeyId, Key::SecretAccessKey])
            || has(&[Key::WebIdentityTokenFile, Key::RoleArn])
            || has(&[Key::ContainerCredentialsRelativeUri])
            || has(&[Key::ContainerCredentialsFullUri, Key::ContainerAuthorizationTokenFile])
            || has(&[Key::MetadataEndpoint]);
        if !has_credentials {
            return Err(usage(
                &"set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; docs/operate/backups.md names the other ways",
            ));
        }
        let endpoint =
            [(Key::S3Endpoint, "AWS_ENDPOINT_URL_S3"), (Key::Endpoint, "AWS_ENDPOINT_URL")]
                .into_iter()
                .find_map(|(key, name)| Some((name, builder.get_config_value(&key)?)));
        let region = builder.get_config_value(&Key::Region).unwrap_or_default();
        match endpoint {
            Some((name, endpoint)) if !is_url(&endpoint) => {
                return Err(usage(&format!(
                    "{name} must begin with https:// or http://, and be a URL such as http://127.0.0.1:8333"
                )));
            }
            Some((_, endpoint)) if endpoint.starts_with("http://") => {
                builder = builder.with_allow_http(true);
            }
            None if !region.chars().all(|c| c.is_ascii_alphanumeric() || "-.".contains(c)) => {
                return Err(usage(
                    &"AWS_REGION or AWS_DEFAULT_REGION must be a name such as eu-central-1",
                ));
            }
            Some(_) | None => {}
        }
        // Another part of the program may have installed the same provider.
        let _ = rustls::crypto::CryptoProvider::install_default(
            (*tercet_client::tls_provider()).clone(),
        );
        let backoff =
            BackoffConfig { max_backoff: Duration::from_secs(2), ..BackoffConfig::default() };
        let retry =
            RetryConfig { backoff, max_retries: 1000, retry_timeout: LIBRARY_RETRY_TIMEOUT };
        builder = builder.with_retry(retry);
        let store = builder
            .clone()
            .build()
            .map_err(|error| usage(&with_cause(&error, bucket, variables)))?;
        if builder.get_config_value(&Key::Checksum).is_none() {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        let with_checksum = builder.build().map_err(|error| usage(&error))?;
        let (url, refuses_checksums) =
            (url.trim_end_matches('/').to_owned(), AtomicBool::new(false));
        Ok(Self { store, with_checksum, refuses_checksums, prefix, url })
    }

    async fn put(&self, key: &Path, bytes: Bytes) -> object_store::Result<PutResult> {
        let plain = || self.store.put_opts(key, bytes.clone().into(), PutMode::Create.into());
        if self.refuses_checksums.load(Ordering::Relaxed) {
            return plain().await;
        }
        match self.with_checksum.put_opts(key, bytes.clone().into(), PutMode::Create.into()).await {
            Err(error) if is_bad_request(&error) => match plain().await {
                // The checksum was not the reason.
                Err(second) if is_bad_request(&second) => Err(error),
                second => second.inspect(|_| self.refuses_checksums.store(true, Ordering::Relaxed)),
            },
            first => first,
        }
    }

    fn key(&self, name: &str) -> Path {
        self.prefix.clone().join(name)
    }

    /// Names the innermost cause, too: the library's own sentence stops before it.
    fn failed(&self, name: &str, error: &object_store::Error) -> Error {
        let causes =
            std::iter::successors(std::error::Error::source(error), |error| error.source());
        let text = error.to_string();
        let cause = causes.last().map(ToString::to_string).filter(|cause| !text.contains(cause));
        let cause = cause.map_or(String::new(), |cause| format!(": {cause}"));
        let text = format!("{}: {text}{cause}", self.path(name));
        if is_transient(error) { Error::Unavailable(text) } else { Error::Storage(text) }
    }
}

/// Adds a variable to the settings, if it is one of them. An error does not quote a value that may be a secret.
fn with_variable(
    builder: AmazonS3Builder,
    name: &str,
    value: &str,
) -> Result<AmazonS3Builder, String> {
    let key = name.to_ascii_lowercase().parse::<Key>().ok().filter(|_| name.starts_with("AWS_"));
    let Some(key) = key else { return Ok(builder) };
    // A secret often comes from a file that `echo` or an editor wrote.
    let value = decode(value.as_bytes()).map_err(|why| why.to_string())?;
    let value = value.trim();
    if name.ends_with("_TIMEOUT") {
        return Ok(builder.with_config(key, show_duration(parse_duration(value)?)));
    }
    // The library panics if one gets into a header. It checks the options of its HTTP client itself.
    if value.contains(char::is_control) && !matches!(key, Key::Client(_)) {
        return Err(
            "it has a line break or another control character inside: set it again".to_owned()
        );
    }
    Ok(builder.with_config(key, value))
}

/// The library parses an endpoint in both ways, and panics if one fails.
fn is_url(text: &str) -> bool {
    matches!(text.split_once("://"), Some(("http" | "https", _)))
        && text.parse::<hyper::Uri>().is_ok()
        && text.parse::<reqwest::Url>().is_ok()
}

/// Adds to an error of the settings the variable that causes it alone. The library names only the value.
fn with_cause(error: &object_store::Error, bucket: &str, variables: &[(String, String)]) -> String {
    let text = error.to_string();
    let valid = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        .with_access_key_id("-")
        .with_secret_access_key("-");
    let fails = |builder: AmazonS3Builder| builder.build().is_err_and(|it| it.to_string() == text);
    let cause = variables
        .iter()
        .find(|(name, value)| with_variable(valid.clone(), name, value).is_ok_and(fails));
    match cause {
        Some((name, _)) if !fails(valid) => format!("{name}: {text}"),
        Some(_) | None => text,
    }
}

/// Returns the HTTP status in an error. The library keeps the type that has it private.
fn status_of(error: &object_store::Error) -> Option<u16> {
    error.to_string().split_once("status code: ")?.1.get(..3)?.parse().ok()
}

fn is_transient(error: &object_store::Error) -> bool {
    match status_of(error) {
        // That is how S3 ends an upload that stalls.
        Some(400) => error.to_string().contains("RequestTimeout"),
        Some(status) => matches!(status, 408 | 429 | 500 | 502..),
        None => {
            matches!(error, object_store::Error::Generic { .. })
                && !error.to_string().contains("redirect")
        }
    }
}

fn is_bad_request(error: &object_store::Error) -> bool {
    matches!(status_of(error), Some(400 | 501)) && !is_transient(error)
}

impl Store for Bucket {
    fn path(&self, name: &str) -> String {
        if name.is_empty() { self.url.clone() } else { format!("{}/{name}", self.url) }
    }

    fn prepare(&self) -> Result<(), Error> {
        Ok(())
    }

    fn list<'a>(
        &'a self,
        each: &'a mut (dyn FnMut(&str) + Send),
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let mut objects = self.store.list(Some(&self.prefix));
            while let Some(object) = objects.next().await {
                let key = object.map_err(|error| self.failed("", &error))?.location;
                // Another backup may lie below this one.
                key.filename()
                    .filter(|name| key == self.key(name))
                    .into_iter()
                    .for_each(&mut *each);
            }
            Ok(())
        })
    }

    fn concurrency(&self) -> usize {
        CONCURRENCY
    }

    fn retry_timeout(&self) -> Duration {
        RETRY_TIMEOUT
    }

    fn get(&self, name: String, bytes_max: u64) -> BoxFuture<'_, Result<Fetched, Error>> {
        Box::pin(async move {
            let object = match self.store.get(&self.key(&name)).await {
                Err(object_store::Error::NotFound { .. }) => return Ok(Fetched::Missing),
                object => object.map_err(|error| self.failed(&name, &error))?,
            };
            let size = object.meta.size;
            let Some(length) = usize::try_from(size).ok().filter(|_| size <= bytes_max) else {
                return Ok(Fetched::TooLong);
            };
            // Without a copy, a small file would keep the whole buffer of its connection alive.
            let (mut bytes, mut chunks) = (Vec::with_capacity(length), object.into_stream());
            while let Some(chunk) = chunks.next().await {
                bytes.extend_from_slice(&chunk.map_err(|error| self.failed(&name, &error))?);
            }
            Ok(Fetched::Whole(bytes.into()))
        })
    }

    fn create(&self, name: String, bytes: Bytes) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            match self.put(&self.key(&name), bytes).await {
                Ok(_) => Ok(true),
                Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
                Err(error) => Err(self.failed(&name, &error)),
            }
        })
    }

    fn remove(&self, name: String) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.store.delete(&self.key(&name)).await.map_err(|error| self.failed(&name, &error))
        })
    }
}
