//! The directives for TLS and the HTTP port.

macro_rules! rows {
    ($($earlier:tt)*) => { table! { $($earlier)*
        /// The port for [metrics, health checks and the dashboard](../tasks/monitoring.md). 0 disables it.
        Param::int("http-port", 0, 0..=65535).hidden().on_change(&[ListenHttp]).only_in_balas() => http_port: u16;
        /// Whether all of `/metrics` requires authentication as a user who may run INFO, and not only usernames and addresses.
        Param::bool("http-metrics-login", false).hidden().only_in_balas() => http_metrics_login: bool;
        /// Whether the HTTP port uses TLS. With `auto`, it does if `tls-port` is set.
        Param::choice("http-tls", <Option<bool>>::NAMES, "auto").hidden().on_change(&[ReloadTls]).only_in_balas() =>
            .tls.http;
        /// Whether HTTPS clients need a certificate, except for health checks. With `auto`, they do if `tls-auth-clients`
        /// is `yes`.
        Param::choice("http-tls-auth-clients", <Option<ClientAuth>>::NAMES, "auto").hidden().on_change(&[ReloadTls]).only_in_balas() =>
            .tls.options.http_client_auth;
        /// [The allowed hostnames for the dashboard](../tasks/monitoring.md#host-names-and-reverse-proxies), without ports. Each may begin with
        /// `*.`.
        Param::custom("http-dashboard-hosts", "", custom::host_names).multi().hidden().only_in_balas() =>
            http_dashboard_hosts: Vec<String>;
        /// The port for [TLS](../tasks/tls.md) connections. 0 disables it.
        Param::int("tls-port", 0, 0..=65535).on_change(&[ReloadTls, Listen]) => .tls.port;
        /// TLS sessions are resumed with tickets, so the server needs no session cache.
        Param::int("tls-session-cache-size", 20480, 0..=I32_MAX);
        /// How many seconds a TLS session remains resumable.
        Param::int("tls-session-cache-timeout", 300, 0..=I32_MAX).on_change(&[ReloadTls]) =>
            .tls.options.session_timeout_seconds;
        /// Whether the cluster bus and MIGRATE use TLS.
        Param::bool("tls-cluster", false).on_change(&[ReloadTls]) => .tls.cluster;
        /// Whether replication, atomic slot migrations, searches across shards and a Sentinel's connections use TLS.
        Param::bool("tls-replication", false).on_change(&[ReloadTls]) => .tls.replication;
        /// Whether TLS clients need a certificate. With `optional`, a certificate is checked only if the client sends one.
        Param::choice("tls-auth-clients", ClientAuth::NAMES, "yes").on_change(&[ReloadTls]) =>
            .tls.options.client_auth;
        /// The client certificate field that identifies the ACL user to authenticate as.
        Param::choice("tls-auth-clients-user", Option::<CertificateUserField>::NAMES, "off").on_change(&[ReloadTls]) =>
            .tls.user_name;
        /// The interval in seconds between checks for [renewed certificates](../tasks/tls.md#renew-certificates). 0 disables the
        /// checks. Unlike in Valkey, this is on by default.
        Param::int("tls-auto-reload-interval", 10, 0..=I32_MAX).on_change(&[ReloadTls]).differs() =>
            .tls.reload_seconds;
        /// Whether the server's cipher order takes precedence over the client's.
        Param::bool("tls-prefer-server-ciphers", false).on_change(&[ReloadTls]) =>
            .tls.options.prefers_own_ciphers;
        /// Whether clients can resume TLS sessions, which makes a new connection cheaper.
        Param::bool("tls-session-caching", true).on_change(&[ReloadTls]) => .tls.options.resumes_sessions;
        /// The PEM file that contains this node's certificate.
        Param::text("tls-cert-file", "").rereads_files().on_change(&[ReloadTls]) => .tls.options.cert_file;
        /// The PEM file with the private key for `tls-cert-file`.
        Param::text("tls-key-file", "").rereads_files().on_change(&[ReloadTls]) => .tls.options.key_file;
        /// The passphrase for an encrypted `tls-key-file`.
        Param::text("tls-key-file-pass", "").sensitive().on_change(&[ReloadTls]) => .tls.options.key_password;
        /// The certificate for outgoing connections to other nodes. If it or `tls-client-key-file` is empty, `tls-cert-file` is used.
        Param::text("tls-client-cert-file", "").rereads_files().on_change(&[ReloadTls]) =>
            .tls.options.client_cert_file;
        /// The private key for `tls-client-cert-file`.
        Param::text("tls-client-key-file", "").rereads_files().on_change(&[ReloadTls]) =>
            .tls.options.client_key_file;
        /// The passphrase for an encrypted `tls-client-key-file`.
        Param::text("tls-client-key-file-pass", "").sensitive().on_change(&[ReloadTls]) =>
            .tls.options.client_key_password;
        /// A second certificate, for clients that cannot use the key type of `tls-cert-file`.
        Param::text("tls-alt-cert-file", "").rereads_files().on_change(&[ReloadTls]) => .tls.options.alt_cert_file;
        /// The private key for `tls-alt-cert-file`.
        Param::text("tls-alt-key-file", "").rereads_files().on_change(&[ReloadTls]) => .tls.options.alt_key_file;
        /// The passphrase for an encrypted `tls-alt-key-file`.
        Param::text("tls-alt-key-file-pass", "").sensitive().on_change(&[ReloadTls]) => .tls.options.alt_key_password;
        /// A list of DNS names, passed as one argument. The certificates of other nodes
        /// [must contain one of them](../tasks/tls.md#hostname-verification).
        Param::custom("tls-expected-peer-name", "", custom::peer_names).on_change(&[ReloadTls]) => .tls.options.peer_names;
        /// The allowed key exchange groups. Balas supports [a subset of OpenSSL's groups](../tasks/tls.md#supported-protocols-and-cipher-suites).
        Param::text("tls-groups", "").on_change(&[ReloadTls]).differs() => .tls.options.groups;
        /// Balas supports no ciphers that use DH parameters.
        Param::text("tls-dh-params-file", "");
        /// The PEM file with the CA certificates used to verify clients and other nodes.
        Param::text("tls-ca-cert-file", "").rereads_files().on_change(&[ReloadTls]) => .tls.options.ca_file;
        /// Like `tls-ca-cert-file`, but a directory of such files.
        Param::text("tls-ca-cert-dir", "").rereads_files().on_change(&[ReloadTls]) => .tls.options.ca_dir;
        /// The allowed TLS versions, for example `"TLSv1.2 TLSv1.3"`. Balas supports only
        /// [modern versions](../tasks/tls.md#supported-protocols-and-cipher-suites).
        Param::text("tls-protocols", "").on_change(&[ReloadTls]).differs() => .tls.options.protocols;
        /// The allowed TLS 1.2 ciphers. Balas supports only [modern ciphers](../tasks/tls.md#supported-protocols-and-cipher-suites).
        Param::text("tls-ciphers", "").on_change(&[ReloadTls]).differs() => .tls.options.ciphers;
        /// The allowed TLS 1.3 cipher suites. Balas supports [a subset of OpenSSL's suites](../tasks/tls.md#supported-protocols-and-cipher-suites).
        Param::text("tls-ciphersuites", "").on_change(&[ReloadTls]).differs() => .tls.options.ciphersuites;
    } };
}
pub(super) use rows;
