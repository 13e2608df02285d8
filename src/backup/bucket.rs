//! Backups in Amazon S3 and compatible stores.
//!
//! The environment configures access, as for other tools: `AWS_ACCESS_KEY_ID`,
//! `AWS_SECRET_ACCESS_KEY`, `AWS_REGION`, `AWS_ENDPOINT`. Empty variables are ignored. An endpoint
//! that begins with `http://` is used without TLS, unless `AWS_ALLOW_HTTP` forbids it.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path as FilePath;
use std::sync::{Arc, Once};
use std::thread;
use std::time::Duration;

use etcd_log::IoError;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::{
    ClientConfigKey, ClientOptions, Error, HeaderMap, HeaderValue, ObjectStore as _,
    ObjectStoreExt as _, PutMode,
};
use tokio::runtime::Builder;

use super::BackupError;
use super::bases::{hash_of, hash_of_file};
use super::store::{BackupStore, Sink, StoredFile};

/// The maximum length of an error message of a bucket, in characters. It may be a page of XML.
const MAX_MESSAGE_CHARS: usize = 200;

/// How long connecting may take. That includes the lookup, which is slow while a name server is down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a bucket may be silent. Requests without any response are retried within it.
const SILENCE: Duration = Duration::from_mins(2);

/// How long a request may take in all. The library does not show the progress of an upload, so only this ends a large
/// one to a server that hangs. TCP ends one on a link that delivers nothing.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(30);

/// The largest upload that takes less than [`SILENCE`] on any usable link.
const SMALL_UPLOAD_BYTES: u64 = 512 << 10;

/// The values that mean "false" in an environment variable.
const FALSE: [&str; 5] = ["false", "0", "no", "n", "off"];

/// Limits the warning about missing TLS to one: a bucket is opened again after every fault.
static WARNED: Once = Once::new();

/// A bucket with backups.
#[derive(Debug)]
pub(super) struct Bucket {
    url: String,
    pub(super) store: AmazonS3,
    /// The prefix of all object names.
    prefix: Path,
}

impl Bucket {
    /// Opens a bucket: `s3://NAME/PREFIX`.
    pub(super) fn open(url: &str) -> Result<Self, BackupError> {
        // Fails if a provider is installed already, which is fine.
        let _chosen = rustls::crypto::ring::default_provider().install_default();
        let store = client(url, AmazonS3Builder::new(), options(SILENCE))?;
        let path = url.trim_start_matches("s3://").split_once('/').map_or("", |(_, path)| path);
        Ok(Self { url: url.to_owned(), store, prefix: Path::from(path) })
    }

    /// Returns a client whose requests fail if the object exists. The library has no other way to complete an
    /// upload in parts on that condition.
    pub(super) fn only_new(&self) -> Result<AmazonS3, BackupError> {
        let mut headers = HeaderMap::new();
        headers.insert("if-none-match", HeaderValue::from_static("*"));
        self.client_with(options(SILENCE).with_default_headers(headers))
    }

    /// Returns a client for uploads of this size. The bucket is silent until it has all of one.
    pub(super) fn for_upload(&self, bytes: u64) -> Result<AmazonS3, BackupError> {
        if bytes <= SMALL_UPLOAD_BYTES {
            return Ok(self.store.clone());
        }
        self.client_with(options(REQUEST_TIMEOUT))
    }

    fn client_with(&self, options: ClientOptions) -> Result<AmazonS3, BackupError> {
        let credentials = Arc::clone(self.store.credentials());
        client(&self.url, AmazonS3Builder::new().with_credentials(credentials), options)
    }

    fn path(&self, name: &str) -> Path {
        name.split('/')
            .filter(|part| !["", "."].contains(part))
            .fold(self.prefix.clone(), Path::join)
    }

    /// Runs a request on a thread of its own, and blocks until it ends. The caller may be inside an
    /// async task, where a nested runtime would panic.
    pub(super) fn wait<T: Send>(
        &self,
        asked: impl Future<Output = Result<T, Error>> + Send,
    ) -> Result<T, BackupError> {
        let waited = thread::scope(|scope| {
            let waiting = scope.spawn(|| {
                let runtime = Builder::new_current_thread().enable_all().build();
                let runtime = runtime
                    .map_err(|error| Error::Generic { store: "S3", source: Box::new(error) })?;
                runtime.block_on(asked)
            });
            waiting.join()
        });
        let waited = waited.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        waited.map_err(|error| BackupError::Bucket { url: self.url.clone(), error })
    }
}

/// Returns the options of a client that waits so long for each piece of a response.
fn options(silence: Duration) -> ClientOptions {
    ClientOptions::new().with_connect_timeout(CONNECT_TIMEOUT).with_read_timeout(silence)
}

fn client(
    url: &str,
    builder: AmazonS3Builder,
    options: ClientOptions,
) -> Result<AmazonS3, BackupError> {
    // After the environment, whose `AWS_TIMEOUT` is meant for other programs.
    let timeout = AmazonS3ConfigKey::Client(ClientConfigKey::Timeout);
    let limit = format!("{}s", REQUEST_TIMEOUT.as_secs());
    configured(builder.with_client_options(options), std::env::vars_os())
        .and_then(|builder| builder.with_url(url).with_config(timeout, limit).build())
        .map_err(|error| BackupError::Bucket { url: url.to_owned(), error })
}

/// Reads the access configuration from the environment.
///
/// # Errors
///
/// If the endpoint has no TLS, and `AWS_ALLOW_HTTP` forbids that.
fn configured(
    mut builder: AmazonS3Builder,
    variables: impl Iterator<Item = (OsString, OsString)>,
) -> Result<AmazonS3Builder, Error> {
    let allow_http = AmazonS3ConfigKey::Client(ClientConfigKey::AllowHttp);
    let mut is_forbidden = false;
    let mut plain = None;
    for (name, value) in variables {
        let (Some(name), Some(value)) = (name.to_str(), value.to_str()) else { continue };
        let key = name.starts_with("AWS_").then(|| name.to_ascii_lowercase().parse());
        let Some(Ok(key)) = key.filter(|_| !value.is_empty()) else { continue };
        let is_endpoint =
            matches!(key, AmazonS3ConfigKey::Endpoint | AmazonS3ConfigKey::S3Endpoint);
        if is_endpoint && value.to_ascii_lowercase().starts_with("http://") {
            plain = Some(format!("{name}={value}"));
        }
        is_forbidden |= key == allow_http && FALSE.contains(&&*value.to_lowercase());
        builder = builder.with_config(key, value);
    }
    let Some(endpoint) = plain else { return Ok(builder) };
    if is_forbidden {
        let why = format!("{endpoint} does not use TLS: set AWS_ALLOW_HTTP to true to allow that");
        return Err(Error::Generic { store: "S3", source: why.into() });
    }
    WARNED.call_once(|| tracing::warn!("sending backups without TLS to {endpoint}"));
    Ok(builder.with_config(allow_http, "true"))
}

/// Returns the message of the innermost cause. The outer errors repeat it.
pub(super) fn reason(error: &Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(below) = cause.source() {
        cause = below;
    }
    cause.to_string().chars().take(MAX_MESSAGE_CHARS).collect()
}

fn name_of(path: &Path) -> String {
    path.filename().unwrap_or_default().to_owned()
}

impl BackupStore for Bucket {
    fn list(&self, folder: &str) -> Result<Vec<StoredFile>, BackupError> {
        let folder = self.path(folder);
        let listed = self.wait(self.store.list_with_delimiter(Some(&folder)))?;
        let mut files: Vec<_> = listed
            .objects
            .iter()
            .map(|object| StoredFile {
                name: name_of(&object.location),
                bytes: object.size,
                written: object.last_modified.into(),
            })
            .collect();
        files.sort();
        Ok(files)
    }

    fn folders(&self, folder: &str) -> Result<Vec<String>, BackupError> {
        let folder = self.path(folder);
        let listed = self.wait(self.store.list_with_delimiter(Some(&folder)))?;
        let folders: BTreeSet<_> = listed.common_prefixes.iter().map(name_of).collect();
        Ok(folders.into_iter().collect())
    }

    fn put(&self, name: &str, file: &FilePath) -> Result<(), BackupError> {
        let is_ours = match self.upload(&self.path(name), file, PutMode::Create) {
            Err(BackupError::Bucket {
                error:
                    Error::AlreadyExists { .. } | Error::Precondition { .. } | Error::NotModified { .. },
                ..
            }) => hash_of(|sink| self.read(name, sink))? == hash_of_file(file)?,
            stored => return stored,
        };
        let name = || format!("{}/{name}", self.url).into();
        if is_ours { Ok(()) } else { Err(BackupError::Other(name())) }
    }

    fn replace(&self, name: &str, file: &FilePath) -> Result<(), BackupError> {
        self.upload(&self.path(name), file, PutMode::Overwrite)
    }

    fn read(&self, name: &str, sink: Sink<'_>) -> Result<(), BackupError> {
        self.download(&self.path(name), sink)
    }

    fn read_text(&self, name: &str) -> Result<Option<String>, BackupError> {
        let path = self.path(name);
        match self.wait(async { self.store.get(&path).await?.bytes().await }) {
            Err(error) if error.is_missing() => Ok(None),
            bytes => Ok(Some(String::from_utf8_lossy(&bytes?).into_owned())),
        }
    }

    fn get(&self, name: &str, to: &FilePath) -> Result<(), BackupError> {
        let mut file = File::create_new(to).map_err(IoError::at("create", to))?;
        let mut write = |part: &[u8]| file.write_all(part).map_err(IoError::at("write", to));
        self.read(name, &mut write).inspect_err(|_| {
            let _removed = fs::remove_file(to);
        })?;
        Ok(file.sync_all().map_err(IoError::at("sync", to))?)
    }

    fn remove(&self, name: &str) -> Result<(), BackupError> {
        let path = self.path(name);
        match self.wait(self.store.delete(&path)) {
            Err(error) if error.is_missing() => Ok(()),
            removed => removed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows_http(variables: &[(&str, &str)]) -> Result<bool, String> {
        let variables = variables.iter().map(|(name, value)| (name.into(), value.into()));
        let builder =
            configured(AmazonS3Builder::new(), variables).map_err(|error| reason(&error))?;
        let key = AmazonS3ConfigKey::Client(ClientConfigKey::AllowHttp);
        Ok(builder.get_config_value(&key).as_deref() == Some("true"))
    }

    #[test]
    fn http_endpoint_is_allowed_by_default() {
        let plain = ("AWS_ENDPOINT", "http://127.0.0.1:9000");
        for (variables, expected) in [
            (&[plain][..], true),
            (&[plain, ("AWS_ALLOW_HTTP", "")], true),
            (&[plain, ("AWS_ALLOW_HTTP", "true")], true),
            (&[("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:9000")], true),
            (&[("AWS_ENDPOINT", "https://127.0.0.1:9000")], false),
            (&[("AWS_ENDPOINT", "")], false),
            (&[], false),
        ] {
            assert_eq!(allows_http(variables), Ok(expected), "{variables:?}");
        }
        let refused = allows_http(&[("AWS_ALLOW_HTTP", "false"), plain]).unwrap_err();
        assert!(refused.contains("set AWS_ALLOW_HTTP to true"), "{refused}");
    }
}
