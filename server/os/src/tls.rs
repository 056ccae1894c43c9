//! The TLS certificates and keys in use. They are reloaded when the files change or CONFIG SET selects different files.

use crate::{clock, log};
use arc_swap::ArcSwapOption;
use config::{Config, TlsSettings};
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use transport::rustls::ClientConfig;
use transport::{FileStamp, TlsContext, TlsError};

const DAY_SECONDS: i64 = 24 * 60 * 60;
/// A warning is logged daily once the certificate is this close to expiry.
const WARN_BEFORE_SECONDS: i64 = 30 * DAY_SECONDS;

/// The current TLS configuration. After a reload, existing connections keep their original certificates.
#[derive(Default)]
pub struct ReloadableTlsContext {
    context: ArcSwapOption<TlsContext>,
    /// The state of the loaded files. The lock serializes reloads, so that older settings cannot overwrite newer ones.
    files: Mutex<CertFileState>,
}

#[derive(Default)]
struct CertFileState {
    /// The files' metadata when they were loaded, for detecting changes.
    stamps: Vec<Option<FileStamp>>,
    /// When the last certificate expiry warning was logged, in days since the Unix epoch.
    warned_day: i64,
}

impl ReloadableTlsContext {
    /// Loads the files if anything uses TLS. After an error, the old certificates stay in use.
    pub fn configure(&self, settings: &TlsSettings) -> Result<(), TlsError> {
        self.load(&mut self.files.lock(), settings)
    }

    fn load(&self, files: &mut CertFileState, settings: &TlsSettings) -> Result<(), TlsError> {
        if !settings.is_used() {
            self.context.store(None);
            return Ok(());
        }
        // Record the metadata before reading, so that the next check detects a concurrent change.
        files.stamps = settings.options.file_stamps();
        let context = TlsContext::load(&settings.options, settings.connects_to_others());
        let context = context.inspect_err(|error| log::warning(&error.to_string()))?;
        context.warnings.iter().for_each(|warning| log::warning(&format!("WARNING: {warning}")));
        self.context.store(Some(Arc::new(context)));
        Ok(())
    }

    /// Reloads the files if they have changed, and warns if the certificate is about to expire. Called once per second.
    pub fn cron(&self, config: &Config, now_seconds: i64) {
        if self.context.load().is_none() {
            return;
        }
        let mut files = self.files.lock();
        let settings = config.settings_shared();
        let is_due = |seconds: u64| seconds > 0 && (now_seconds as u64).is_multiple_of(seconds);
        if is_due(settings.tls.reload_seconds) && settings.tls.options.file_stamps() != files.stamps {
            match self.load(&mut files, &settings.tls) {
                Ok(()) => log::notice("TLS materials reloaded successfully"),
                Err(_) => log::warning("The new TLS files cannot be used. The old certificates stay in use."),
            }
        }
        let expires = self.context().and_then(|context| Some(context.server_certificate.as_ref()?.expires));
        let today = now_seconds / DAY_SECONDS;
        if let Some(left) = expires.map(|expires| expires - now_seconds)
            && left < WARN_BEFORE_SECONDS
            && std::mem::replace(&mut files.warned_day, today) != today
        {
            let state =
                if left < 0 { "has expired" } else { &format!("expires in {} days", left / DAY_SECONDS) };
            log::warning(&format!("WARNING: The certificate in tls-cert-file {state}."));
        }
    }

    pub fn context(&self) -> Option<Arc<TlsContext>> {
        self.context.load_full()
    }

    /// Returns the TLS configuration for an outgoing connection, or `None` if `is_encrypted` is false.
    pub fn client(&self, is_encrypted: bool) -> io::Result<Option<Arc<ClientConfig>>> {
        self.client_verifying(is_encrypted, false)
    }

    /// Like [`ReloadableTlsContext::client`]. With `verifies_host`, the server's certificate must match the host being connected to.
    pub fn client_verifying(
        &self,
        is_encrypted: bool,
        verifies_host: bool,
    ) -> io::Result<Option<Arc<ClientConfig>>> {
        if !is_encrypted {
            return Ok(None);
        }
        let context = self.context().ok_or_else(|| io::Error::other("TLS is not configured"))?;
        Ok(Some(if verifies_host { &context.host_verifying_client } else { &context.client }.clone()))
    }
}

/// Returns the seconds until a certificate expires, for INFO.
pub fn seconds_left(expires: i64) -> i64 {
    expires - clock::now_ms() / 1000
}
