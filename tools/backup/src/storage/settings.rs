//! Reads the S3 settings from the `AWS_*` environment variables.
//!
//! **Invariant:** unless `--instance-credentials` is passed, the settings include access keys or a web identity. This
//! keeps `object_store` from falling back to the instance metadata service.

use super::retry::RetryLayer;
use crate::args::StorageArgs;
use common::Error;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::client::ReqwestConnector;
use object_store::{Certificate, ClientConfigKey, ClientOptions, RetryConfig};
use reqwest::Url;
use std::io;
use std::time::Duration;

/// The timeout for one S3 request. While an upload hangs, we stop reading the snapshot from the node being backed up.
/// The timeout is short enough that the upload is retried before that node gives up on the transfer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(45);

pub(super) fn from_environment(storage: StorageArgs, wait_s: u32) -> Result<AmazonS3Builder, Error> {
    let mut settings = AmazonS3Builder::new()
        .with_client_options(client_options()?)
        .with_http_connector(RetryLayer { inner: ReqwestConnector::default(), wait_s })
        .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
        // Delete objects individually, because not every store supports DeleteObjects.
        .with_disable_bulk_delete(true);
    for (name, value) in std::env::vars_os() {
        let (name, value) = (name.to_string_lossy(), value.to_string_lossy());
        // Trim whitespace, because a secret read from a file often ends with a newline.
        let value = value.trim();
        let Some(key) = key_of(&name).filter(|_| !value.is_empty()) else { continue };
        if let Some(expected) = unmet_form(key, value) {
            return Err(Error::Usage(format!("{name} must be {expected}")));
        }
        settings = settings.with_config(key, value);
    }
    let has = |keys: [Key; 2]| keys.iter().all(|key| settings.get_config_value(key).is_some());
    let has_keys = has([Key::AccessKeyId, Key::SecretAccessKey]);
    let has_web_identity = has([Key::WebIdentityTokenFile, Key::RoleArn]);
    if !has_keys && !has_web_identity && !storage.instance_credentials {
        return Err(Error::Usage(
            "s3:// requires AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. To get credentials from the instance or \
             container metadata service, pass --instance-credentials"
                .into(),
        ));
    }
    if endpoint(&settings).is_some_and(|url| url.starts_with("http://")) {
        // Skip loading the system's CA certificates, so that plain HTTP works on a machine that has none. A web
        // identity still needs them to reach STS.
        let key = Key::Client(ClientConfigKey::NoSystemCertificates);
        settings = settings.with_allow_http(true).with_config(key, (!has_web_identity).to_string());
    }
    Ok(settings)
}

pub(super) fn endpoint(settings: &AmazonS3Builder) -> Option<String> {
    settings.get_config_value(&Key::S3Endpoint).or_else(|| settings.get_config_value(&Key::Endpoint))
}

fn client_options() -> Result<ClientOptions, Error> {
    // Ignore the error, which only means that a provider is already installed.
    #[expect(deprecated, reason = "rustls prefers providers with post-quantum algorithms")]
    let _ = transport::rustls::crypto::ring::default_provider().install_default();
    let options = ClientOptions::new().with_timeout(REQUEST_TIMEOUT);
    let Some(path) = std::env::var_os("AWS_CA_BUNDLE").filter(|path| !path.is_empty()) else {
        return Ok(options);
    };
    let authorities = std::fs::read(&path)
        .and_then(|pem| Certificate::from_pem_bundle(&pem).map_err(io::Error::other))
        .map_err(|error| Error::file("read AWS_CA_BUNDLE", path, error))?;
    Ok(authorities
        .into_iter()
        .fold(options.with_no_system_certificates(true), ClientOptions::with_root_certificate))
}

fn key_of(variable: &str) -> Option<Key> {
    match variable.strip_prefix("AWS_")? {
        "EC2_METADATA_SERVICE_ENDPOINT" => Some(Key::MetadataEndpoint),
        _ => variable.to_ascii_lowercase().parse().ok(),
    }
}

/// Returns a description of the expected format if `value` is invalid. This check is needed because `object_store`
/// panics on values that it cannot put in a request.
fn unmet_form(key: Key, value: &str) -> Option<&'static str> {
    let is_url = || {
        ["http://", "https://"]
            .iter()
            .filter_map(|scheme| value.strip_prefix(scheme))
            .any(|rest| !rest.starts_with('/'))
            && is_word(value, "-._~:/[]")
            && Url::parse(value).is_ok()
    };
    match key {
        Key::Endpoint
        | Key::S3Endpoint
        | Key::StsEndpoint
        | Key::MetadataEndpoint
        | Key::ContainerCredentialsFullUri => (!is_url()).then_some("a URL such as https://HOST:PORT"),
        Key::Region | Key::DefaultRegion => (!is_word(value, "-_")).then_some("a name such as us-east-1"),
        Key::AccessKeyId | Key::Token | Key::ContainerCredentialsRelativeUri => {
            (!value.bytes().all(|byte| byte.is_ascii_graphic())).then_some("one word of ASCII characters")
        }
        _ => None,
    }
}

/// Whether `text` starts with an ASCII letter or digit, and contains only letters, digits and characters from
/// `punctuation`.
pub(super) fn is_word(text: &str, punctuation: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}
