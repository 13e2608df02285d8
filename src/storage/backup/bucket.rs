//! Backups in Amazon S3 and compatible stores.

use std::collections::BTreeSet;
use std::path::Path as FilePath;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::{
    ClientConfigKey, ClientOptions, Error, GetOptions, HeaderMap, HeaderValue, ObjectStore as _,
    ObjectStoreExt as _, PutMode,
};
use tokio::runtime::Builder;

use super::BackupError;
use super::bucket_settings::{configured, is_name};
use super::record::{hash_of, hash_of_file};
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

/// The codes with which servers refuse an object for lack of space. The library shows them only as text.
const FULL: [&str; 3] = ["StorageFull", "QuotaExceeded", "507 Insufficient Storage"];

/// The same for a request that they do not implement.
const NOT_IMPLEMENTED: [&str; 2] = ["NotImplemented", "501 Not Implemented"];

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
        let _chosen = Arc::unwrap_or_clone(etcd_base::tls::provider()).install_default();
        let location = url.trim_start_matches("s3://");
        let (name, path) = location.split_once('/').unwrap_or((location, ""));
        if !is_name(name) {
            return Err(BackupError::Setting(format!("{name:?} is not the name of a bucket")));
        }
        let store = client(url, AmazonS3Builder::new(), options(SILENCE))?;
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
        waited.map_err(|error| {
            let text = error.to_string();
            if FULL.iter().any(|code| text.contains(code)) {
                return BackupError::Full(reason(&error));
            }
            BackupError::Bucket { url: self.url.clone(), error }
        })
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
    let builder = configured(builder.with_client_options(options), std::env::vars_os());
    let builder = builder.map_err(|why| BackupError::Setting(format!("{url}: {why}")))?;
    let built = builder.with_url(url).with_config(timeout, limit).build();
    built.map_err(|error| BackupError::Bucket { url: url.to_owned(), error })
}

/// Returns the message of the innermost cause. The outer errors repeat it.
pub(super) fn reason(error: &Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(below) = cause.source() {
        cause = below;
    }
    cause.to_string().chars().take(MAX_MESSAGE_CHARS).collect()
}

/// Returns whether the server lacks a request, or the settings of the client say so.
fn is_not_implemented(error: &Error) -> bool {
    let text = error.to_string();
    matches!(error, Error::NotImplemented { .. })
        || NOT_IMPLEMENTED.iter().any(|code| text.contains(code))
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
            Err(BackupError::Bucket { url, error }) if is_not_implemented(&error) => {
                let reason = reason(&error);
                return Err(BackupError::Setting(format!(
                    "{url} lacks conditional writes (If-None-Match), which a backup needs: {reason}"
                )));
            }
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

    fn version_of(&self, name: &str) -> Result<Option<String>, BackupError> {
        let object = self.wait(self.store.head(&self.path(name)))?;
        Ok(object.version.filter(|version| version != "null"))
    }

    fn has_version(&self, name: &str, version: &str) -> Result<bool, BackupError> {
        let version = Some(version.to_owned());
        let options = GetOptions { version, head: true, ..GetOptions::default() };
        match self.wait(self.store.get_opts(&self.path(name), options)) {
            Err(error) if error.is_missing() => Ok(false),
            found => found.map(|_| true),
        }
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

    #[test]
    fn missing_request_is_told_from_a_failure_of_the_server() {
        let is_missing =
            |text: &str| is_not_implemented(&Error::Generic { store: "S3", source: text.into() });
        assert!(is_missing("Server returned non-2xx status code: 501 Not Implemented: "));
        assert!(is_missing("400 Bad Request: <Error><Code>NotImplemented</Code></Error>"));
        assert!(!is_missing("Server returned non-2xx status code: 503 Service Unavailable: "));
    }
}
