//! The directives for passwords, ACLs and protected commands.

macro_rules! rows {
    ($($earlier:tt)*) => { table! { $($earlier)*
        /// Whether to reject remote clients while the `default` user has no password.
        Param::bool("protected-mode", true) => protected_mode: bool;
        /// The file that defines ACL users. It is read at startup and by ACL LOAD, and written by ACL SAVE.
        Param::text("aclfile", "").immutable() => aclfile: String;
        /// The path of the [audit log](log.md#audit-log). If it is empty, audit logging is disabled.
        Param::text("audit-log-file", "").protected().hidden().on_change(&[OpenAuditLog]).only_in_balas() =>
            audit_log_file: String;
        /// The password for the `default` user.
        Param::text("requirepass", "").sensitive().on_change(&[SetDefaultPassword]) => requirepass: String;
        /// A second password that the `default` user gets at startup, for
        /// [password rotation with rolling restarts](../tasks/kubernetes.md#rotate-the-password). Changing `requirepass` with
        /// CONFIG SET removes it. It needs `requirepass`.
        Param::text("requirepass-extra", "").immutable().hidden().sensitive().only_in_balas() =>
            requirepass_extra: String;
        /// Whether new users have access to all Pub/Sub channels or to none.
        Param::choice("acl-pubsub-default", PubsubDefault::NAMES, "resetchannels") =>
            acl_pubsub_default: PubsubDefault;
        /// Whether CONFIG SET may change the directives that control where files are written. `local` allows this only for local
        /// clients.
        Param::choice("enable-protected-configs", Access::NAMES, "no").immutable() =>
            enable_protected_configs: Access;
        /// Whether clients may run DEBUG. `local` allows this only for local clients.
        Param::choice("enable-debug-command", Access::NAMES, "no").immutable() => enable_debug: Access;
        /// Whether clients may send MODULE LOAD, LOADEX and UNLOAD. Balas never loads external modules, regardless of this setting.
        Param::choice("enable-module-command", Access::NAMES, "no").immutable().differs() => enable_module_command: Access;
        /// Whether to omit keys and values from the log. This does not apply to messages from scripts or to the audit log.
        Param::bool("hide-user-data-from-log", false).in_valkey("yes").on_change(&[ConfigureLog]).differs() =>
            hide_user_data_from_log: bool;
        /// The maximum [delay after a wrong password](limits.md#before-authentication), in milliseconds.
        Param::int("auth-delay-max", 5000, 0..=60_000).hidden().only_in_balas() => auth_delay_max_ms: u64;
        /// The number of entries that ACL LOG keeps.
        Param::int("acllog-max-len", 128, 0..=i64::MAX) => acllog_max_len: usize;
    } };
}
pub(super) use rows;
