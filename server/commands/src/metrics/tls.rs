//! The TLS section of INFO, with Valkey's field names.

use super::MetricsContext;
use os::seconds_left;
use transport::CertificateSummary;

metrics! {
    pub struct Tls(source: &MetricsContext<'_>) with {
        let context = source.server.tls.context();
        let all = context.as_deref().map_or([None; 3], |tls| {
            [&tls.server_certificate, &tls.client_certificate, &tls.trusted_certificate].map(Option::as_ref)
        });
        let [server, client, ca] = all;
    } {
        tls_server_cert_serial: String = serial(server);
        tls_server_cert_expires_in_seconds: i64 = expires_in(server);
        tls_client_cert_serial: String = serial(client);
        tls_client_cert_expires_in_seconds: i64 = expires_in(client);
        tls_ca_cert_serial: String = serial(ca);
        tls_ca_cert_expires_in_seconds: i64 = expires_in(ca);
        /// The certificates that exist. Of the trusted ones, this has the one that expires first.
        certificates: Vec<Certificate> = ["server", "client", "ca"]
            .into_iter()
            .zip(all)
            .filter_map(|(purpose, summary)| Some(Certificate::read(purpose, summary?)))
            .collect()
            => plain().not_in_info();
    }

    pub struct Certificate(purpose: &'static str, summary: &CertificateSummary) {
        certificate: &'static str = purpose => label("certificate");
        /// The Unix time at which a certificate expires.
        expires: i64 = summary.expires => gauge("balas_certificate_expiry_timestamp_seconds");
    }
}

fn serial(certificate: Option<&CertificateSummary>) -> String {
    certificate.map_or("none", |certificate| &certificate.serial).to_owned()
}

fn expires_in(certificate: Option<&CertificateSummary>) -> i64 {
    certificate.map_or(0, |certificate| seconds_left(certificate.expires))
}
