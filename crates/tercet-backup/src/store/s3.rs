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
        Self::with_settings(url, AmazonS3Builder::from_env())
    }

    pub(crate) fn with_settings(url: &str, settings: AmazonS3Builder) -> Result<Self, Error> {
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
        let mut builder = settings.with_bucket_name(bucket);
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
            [Key::S3Endpoint, Key::Endpoint].iter().find_map(|key| builder.get_config_value(key));
        match endpoint.as_deref().map(|endpoint| endpoint.split_once("://")) {
            None | Some(Some(("https", _))) => {}
            Some(Some(("http", _))) => builder = builder.with_allow_http(true),
            Some(_) => return Err(usage(&"AWS_ENDPOINT_URL must begin with https:// or http://")),
        }
        if std::env::var_os("AWS_TIMEOUT").is_none() {
            builder = builder.with_config(Key::Client(ClientConfigKey::Timeout), REQUEST_TIMEOUT);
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
        let store = builder.clone().build().map_err(|error| usage(&error))?;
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
