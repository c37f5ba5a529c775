//! A backup in a bucket. The variables `AWS_…` say where it is, and who asks.

use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::path::Path;
use object_store::{
    BackoffConfig, ClientConfigKey, ObjectStore as _, ObjectStoreExt as _, PutMode, RetryConfig,
};

use super::{S3, Store};
use crate::error::Error;
use crate::file::FILE_BYTES_MAX;

/// How long a request is repeated, so that a restart of the server goes unnoticed.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// The time limit of one request. A file must get through a thin link in it.
const REQUEST_TIMEOUT: &str = "5min";

#[derive(Debug)]
pub(super) struct Bucket {
    store: AmazonS3,
    prefix: Path,
    url: String,
}

impl Bucket {
    pub(super) fn open(url: &str) -> Result<Self, Error> {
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
        let mut builder = AmazonS3Builder::from_env().with_bucket_name(bucket);
        let has = |keys: &[Key]| keys.iter().all(|key| builder.get_config_value(key).is_some());
        // The library would otherwise wait for a metadata service that most machines do not have.
        let has_credentials = has(&[Key::AccessKeyId, Key::SecretAccessKey])
            || has(&[Key::WebIdentityTokenFile, Key::RoleArn])
            || has(&[Key::ContainerCredentialsRelativeUri])
            || has(&[Key::ContainerCredentialsFullUri, Key::ContainerAuthorizationTokenFile])
            || has(&[Key::MetadataEndpoint]);
        if !has_credentials {
            return Err(usage(
                &"set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; docs/backups.md names the other ways",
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
        let retry = RetryConfig { backoff, max_retries: 1000, retry_timeout: RETRY_TIMEOUT };
        let store = builder.with_retry(retry).build().map_err(|error| usage(&error))?;
        Ok(Self { store, prefix, url: url.trim_end_matches('/').to_owned() })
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
        Error::Storage(format!("{}: {text}{cause}", self.path(name)))
    }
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

    fn get(&self, name: String) -> BoxFuture<'_, Result<Option<Bytes>, Error>> {
        Box::pin(async move {
            let object = match self.store.get(&self.key(&name)).await {
                Err(object_store::Error::NotFound { .. }) => return Ok(None),
                object => object.map_err(|error| self.failed(&name, &error))?,
            };
            if object.meta.size > FILE_BYTES_MAX {
                return Err(Error::Storage(format!(
                    "{}: this is no file of a backup",
                    self.path(&name)
                )));
            }
            object.bytes().await.map(Some).map_err(|error| self.failed(&name, &error))
        })
    }

    fn create(&self, name: String, bytes: Bytes) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            match self.store.put_opts(&self.key(&name), bytes.into(), PutMode::Create.into()).await
            {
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
