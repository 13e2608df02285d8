//! The settings of a bucket, from the environment as for other tools: `AWS_ACCESS_KEY_ID`,
//! `AWS_SECRET_ACCESS_KEY`, `AWS_REGION`, `AWS_ENDPOINT`.
//!
//! Space around a value is ignored, and so are empty variables. An endpoint that begins with `http://` is used
//! without TLS, unless `AWS_ALLOW_HTTP` forbids it. The library panics in a request if a value does not fit into a
//! URL or a header, so all are checked here.

use std::ffi::OsString;
use std::sync::Once;

use etcd_base::util::text_file;
use hyper::Uri;
use object_store::ClientConfigKey;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
use reqwest::Url;

/// The values that mean "false" in an environment variable.
const FALSE: [&str; 5] = ["false", "0", "no", "n", "off"];

const ALLOW_HTTP: Key = Key::Client(ClientConfigKey::AllowHttp);

/// Limits the warning about missing TLS to one: a bucket is opened again after every fault.
static WARNED: Once = Once::new();

/// Adds the settings in some variables. The error names the one that is invalid.
pub(super) fn configured(
    mut builder: AmazonS3Builder,
    variables: impl Iterator<Item = (OsString, OsString)>,
) -> Result<AmazonS3Builder, String> {
    // Some providers lack the request for several objects, which the library would also use for one.
    builder = builder.with_disable_bulk_delete(true);
    let mut is_forbidden = false;
    let mut plain = None;
    for (name, value) in variables {
        // A value is often the content of a file.
        let value = text_file::text(value.into_encoded_bytes());
        let (Some(name), Ok(value)) = (name.to_str(), value) else { continue };
        let value = value.trim();
        let key = name.starts_with("AWS_").then(|| name.to_ascii_lowercase().parse());
        let Some(Ok(key)) = key.filter(|_| !value.is_empty()) else { continue };
        check(key, value).map_err(|fault| format!("{name} {fault}"))?;

        let is_endpoint = matches!(key, Key::Endpoint | Key::S3Endpoint);
        if is_endpoint && value.to_ascii_lowercase().starts_with("http://") {
            plain = Some(format!("{name}={value}"));
        }
        is_forbidden |= key == ALLOW_HTTP && FALSE.contains(&&*value.to_lowercase());
        builder = builder.with_config(key, value);
    }
    let Some(endpoint) = plain else { return Ok(builder) };
    if is_forbidden {
        return Err(format!(
            "{endpoint} does not use TLS: set AWS_ALLOW_HTTP to true to allow that"
        ));
    }
    WARNED.call_once(|| tracing::warn!("sending backups without TLS to {endpoint}"));
    Ok(builder.with_config(ALLOW_HTTP, "true"))
}

/// Returns what is wrong with a value, without repeating it: it may be a secret.
fn check(key: Key, value: &str) -> Result<(), &'static str> {
    match key {
        Key::Endpoint
        | Key::S3Endpoint
        | Key::StsEndpoint
        | Key::MetadataEndpoint
        | Key::ContainerCredentialsFullUri
            if !is_url(value) =>
        {
            Err("must be a URL like https://HOST or http://HOST:PORT")
        }
        Key::Region | Key::DefaultRegion if !is_name(value) => Err("must be a name like us-east-1"),
        Key::AccessKeyId | Key::Token | Key::ContainerCredentialsRelativeUri
            if !value.bytes().all(|byte| byte.is_ascii_graphic()) =>
        {
            Err("must be one word of ASCII characters")
        }
        Key::Client(ClientConfigKey::ProxyCaCertificate) => Ok(()),
        _ if value.contains(char::is_control) => Err("must be one line"),
        _ => Ok(()),
    }
}

/// Returns whether both parsers of the library take a text for the beginning of a URL.
fn is_url(text: &str) -> bool {
    let is_http = Url::parse(text).is_ok_and(|url| ["http", "https"].contains(&url.scheme()));
    is_http
        && text.parse::<Uri>().is_ok_and(|uri| uri.scheme().is_some())
        && !text.contains(['?', '#'])
}

/// Returns whether a text can name a region or a bucket.
pub(super) fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|it| it.is_ascii_alphanumeric() || "-._".contains(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value_of(key: Key, variables: &[(&str, &str)]) -> Result<String, String> {
        let variables = variables.iter().map(|(name, value)| (name.into(), value.into()));
        Ok(configured(AmazonS3Builder::new(), variables)?
            .get_config_value(&key)
            .unwrap_or_default())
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
            assert_eq!(
                value_of(ALLOW_HTTP, variables).unwrap() == "true",
                expected,
                "{variables:?}"
            );
        }
        let refused = value_of(ALLOW_HTTP, &[("AWS_ALLOW_HTTP", "false"), plain]).unwrap_err();
        assert!(refused.contains("set AWS_ALLOW_HTTP to true"), "{refused}");
    }

    #[test]
    fn objects_are_deleted_singly() {
        assert_eq!(value_of(Key::DisableBulkDelete, &[]).unwrap(), "true");
    }

    #[test]
    fn value_from_a_file_loses_its_line_end() {
        for text in ["eu-1\n", "eu-1\r\n", "\u{feff}eu-1 "] {
            assert_eq!(value_of(Key::Region, &[("AWS_REGION", text)]).unwrap(), "eu-1");
        }
    }

    #[test]
    fn invalid_value_is_refused_by_its_name() {
        for (name, value) in [
            ("AWS_ENDPOINT", "127.0.0.1:9000"),
            ("AWS_ENDPOINT", "localhost:9000"),
            ("AWS_ENDPOINT_URL", "http://127.0.0.1:99999"),
            ("AWS_ENDPOINT", "\"http://127.0.0.1\""),
            ("AWS_ENDPOINT", "http://127.0.0.1/a b"),
            ("AWS_REGION", "EU (Frankfurt)"),
            ("AWS_ACCESS_KEY_ID", "first\nsecond"),
            ("AWS_SESSION_TOKEN", "schlüssel"),
        ] {
            let refused = value_of(Key::Region, &[(name, value)]).unwrap_err();
            assert!(refused.starts_with(name) && !refused.contains(value), "{refused}");
        }
    }
}
