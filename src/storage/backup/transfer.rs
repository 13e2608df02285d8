//! Moving files to and from a bucket in parts, so that neither the memory nor the time of a request grows
//! with the file.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path as FilePath;

use etcd_log::IoError;
use object_store::multipart::MultipartStore as _;
use object_store::path::Path;
use object_store::{
    Error, GetOptions, MultipartId, ObjectStore as _, ObjectStoreExt as _, PutMode, PutPayload,
};

use super::BackupError;
use super::bucket::Bucket;
use super::store::Sink;

/// The size of a part. S3 requires at least 5 MiB.
const PART_BYTES: u64 = 8 << 20;

/// The most parts that S3 accepts for one object.
const MAX_PARTS: u64 = 10_000;

/// A local file that is read part by part.
struct Parts<'p> {
    file: File,
    path: &'p FilePath,
    part_bytes: u64,
    count: u64,
}

impl<'p> Parts<'p> {
    fn open(path: &'p FilePath) -> io::Result<Self> {
        let file = File::open(path)?;
        let bytes = file.metadata()?.len();
        let part_bytes = PART_BYTES.max(bytes.div_ceil(MAX_PARTS));
        Ok(Self { file, path, part_bytes, count: bytes.div_ceil(part_bytes) })
    }

    fn read(&self) -> Result<PutPayload, IoError> {
        let mut part = Vec::new();
        let read = (&self.file).take(self.part_bytes).read_to_end(&mut part);
        read.map_err(IoError::at("read", self.path))?;
        Ok(part.into())
    }
}

impl Bucket {
    /// Stores a file atomically.
    pub(super) fn upload(
        &self,
        path: &Path,
        file: &FilePath,
        mode: PutMode,
    ) -> Result<(), BackupError> {
        let parts = Parts::open(file).map_err(IoError::at("read", file))?;
        if parts.count <= 1 {
            let payload = parts.read()?;
            let store = self.for_upload(payload.content_length() as u64)?;
            return self.wait(store.put_opts(path, payload, mode.into())).map(drop);
        }
        let id = self.wait(async {
            // Some stores ignore the condition at the end of an upload in parts.
            if mode == PutMode::Create && self.store.head(path).await.is_ok() {
                return Err(Error::AlreadyExists {
                    path: path.to_string(),
                    source: "it exists".into(),
                });
            }
            self.store.create_multipart(path).await
        })?;
        self.send_parts(path, &id, &parts, &mode).inspect_err(|_| {
            let _aborted = self.wait(self.store.abort_multipart(path, &id));
        })
    }

    fn send_parts(
        &self,
        path: &Path,
        id: &MultipartId,
        parts: &Parts<'_>,
        mode: &PutMode,
    ) -> Result<(), BackupError> {
        let uploader = self.for_upload(parts.part_bytes)?;
        let mut sent = Vec::new();
        for _ in 0..parts.count {
            sent.push(self.wait(uploader.put_part(path, id, sent.len(), parts.read()?))?);
        }
        let store = if *mode == PutMode::Create { &self.only_new()? } else { &self.store };
        self.wait(store.complete_multipart(path, id, sent)).map(drop)
    }

    /// Passes the parts of an object to a sink. If it is replaced meanwhile, it counts as missing.
    pub(super) fn download(&self, path: &Path, sink: Sink<'_>) -> Result<(), BackupError> {
        // An empty object has no range, so the first request names none.
        let (object, whole) = self.wait(async {
            let response = self.store.get(path).await?;
            let object = response.meta.clone();
            let is_small = object.size <= PART_BYTES;
            Ok((object, if is_small { Some(response.bytes().await?) } else { None }))
        })?;
        if let Some(whole) = whole {
            return Ok(sink(&whole)?);
        }
        for start in (0..object.size.div_ceil(PART_BYTES)).map(|part| part * PART_BYTES) {
            let options = GetOptions {
                range: Some((start..object.size.min(start + PART_BYTES)).into()),
                if_match: object.e_tag.clone(),
                ..GetOptions::default()
            };
            let part = self.wait(async {
                match self.store.get_opts(path, options).await {
                    Err(Error::Precondition { path, source }) => {
                        Err(Error::NotFound { path, source })
                    }
                    response => response?.bytes().await,
                }
            });
            sink(&part?)?;
        }
        Ok(())
    }
}
