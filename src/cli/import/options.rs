//! Every option that mosquitto.conf(5) knows, from 1.4 to 2.1, and what becomes of it.

use super::report::LineOutcome;

/// The part of Mosquitto that an option configures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionScope {
    /// Applies to the whole broker.
    General,
    /// An access option. It applies to all listeners, or with `per_listener_settings` to the preceding
    /// `listener` line.
    Security,
    /// The option applies to the preceding `listener` line, or else to the default listener.
    Listener,
    /// The option applies to the bridge of the preceding `connection` line.
    Bridge,
}

/// How the import treats one of Mosquitto's options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionSupport {
    /// Whether the option can be imported depends on its value and on other options, so its conversion code
    /// decides.
    Depends,
    /// The option needs no setting in tidegate, whatever its value. The text says why.
    Same(&'static str),
    /// The option has no counterpart: every value is reported with this outcome and text.
    Always(LineOutcome, &'static str),
    /// A boolean option, with the value that matches tidegate's fixed behaviour. The opposite value is
    /// reported with this outcome and text.
    Bool(bool, LineOutcome, &'static str),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MosquittoOption {
    /// The name in mosquitto.conf. A final `*` matches any suffix.
    pub name: &'static str,
    pub scope: OptionScope,
    pub support: OptionSupport,
}

/// Older and alternative option names, each with its canonical name.
const ALIASES: [(&str, &str); 7] = [
    ("addresses", "address"),
    ("auth_plugin", "plugin"),
    ("clientid", "remote_clientid"),
    ("maximum_qos", "max_qos"),
    ("password", "remote_password"),
    ("retained_persistence", "persistence"),
    ("username", "remote_username"),
];

/// Resolves an alias of a Mosquitto option to its name in [`OPTIONS`]. Other names are returned unchanged.
pub(crate) fn canonical(name: &str) -> &str {
    ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, known)| known)
}

/// What is known about an option, by its canonical name.
pub fn find(name: &str) -> Option<&'static MosquittoOption> {
    OPTIONS.iter().find(|known| match known.name.strip_suffix('*') {
        Some(start) => name.len() > start.len() && name.starts_with(start),
        None => name == known.name,
    })
}

/// The names and aliases of Mosquitto's options, to suggest one for a misspelled name.
pub fn names() -> impl Iterator<Item = &'static str> {
    let aliases = ALIASES.iter().map(|(alias, _)| *alias);
    OPTIONS.iter().map(|known| known.name).filter(|name| !name.ends_with('*')).chain(aliases)
}

const fn general(name: &'static str, support: OptionSupport) -> MosquittoOption {
    MosquittoOption { name, scope: OptionScope::General, support }
}

const fn security(name: &'static str, support: OptionSupport) -> MosquittoOption {
    MosquittoOption { name, scope: OptionScope::Security, support }
}

const fn listener(name: &'static str, support: OptionSupport) -> MosquittoOption {
    MosquittoOption { name, scope: OptionScope::Listener, support }
}

const fn bridge(name: &'static str, support: OptionSupport) -> MosquittoOption {
    MosquittoOption { name, scope: OptionScope::Bridge, support }
}

const SAVED: &str = "every message is on disk before it is acknowledged";
const NO_EFFECT: &str = "it has no effect in Mosquitto either";
const SUITES: &str = "rustls chooses the cipher suites: those of TLS 1.2 and 1.3 that are known to be safe";
const ENGINE: &str = "keys come from PEM files; engines and TPMs are not supported";
const LAZY: &str = "bridges always run; the length of their queue does not start or stop them";
const LOCAL: &str = "a bridge has its own session, which needs no login and is exempt from the ACL";
/// The report's text for options about TLS with pre-shared keys, which rustls does not support.
pub(crate) const NO_PSK: &str =
    "TLS with pre-shared keys is not supported; give the clients certificates, or passwords over TLS";
const PLUGIN: &str = "it belongs to a plugin; see the line of the plugin";

use LineOutcome::{Differs, Dropped, Lost};
use OptionSupport::{Always, Bool, Depends, Same};

/// All options, sorted by name within each scope.
pub(crate) static OPTIONS: &[MosquittoOption] = &[
    general(
        "allow_duplicate_messages",
        Bool(false, Differs, "overlapping subscriptions deliver a message once"),
    ),
    general("autosave_interval", Same(SAVED)),
    general("autosave_on_changes", Same(SAVED)),
    general("check_retain_source", Depends),
    general(
        "clientid_prefixes",
        Always(Lost, "logins are not restricted by client ID; use a password_file, and remove the line"),
    ),
    general("connection_messages", Depends),
    general(
        "enable_control_api",
        Bool(false, Dropped, "there is no $CONTROL topic; use the command `tidegate status`"),
    ),
    general("ffdc_output", Same(NO_EFFECT)),
    general("global_max_clients", Depends),
    general("global_max_connections", Depends),
    general("global_plugin", Depends),
    general("include_dir", Depends),
    general("log_dest", Depends),
    general("log_facility", Same("logs go to standard error")),
    general("log_timestamp", Depends),
    general("log_timestamp_format", Depends),
    general("log_type", Depends),
    general("max_inflight_bytes", Depends),
    general("max_inflight_messages", Depends),
    general("max_keepalive", Depends),
    general("max_log_entries", Same(NO_EFFECT)),
    general("max_packet_size", Depends),
    general("max_queued_bytes", Depends),
    general("max_queued_messages", Depends),
    general("memory_limit", Depends),
    general("message_size_limit", Depends),
    general("packet_buffer_size", Same("read buffers have a size of their own and grow with the packet")),
    general("per_listener_settings", Depends),
    general("persistence", Depends),
    general("persistence_file", Depends),
    general("persistence_location", Depends),
    general("persistent_client_expiration", Depends),
    general("pid_file", Depends),
    general("plugin_load", Always(Dropped, "plugins are not loaded")),
    general("queue_qos0_messages", Depends),
    general("retain_available", Depends),
    general("retain_expiry_interval", Same("expired retained messages are removed when they expire")),
    general("retry_interval", Same(NO_EFFECT)),
    general("set_tcp_nodelay", Same("TCP_NODELAY is always set")),
    general("store_clean_interval", Same(NO_EFFECT)),
    general("sys_interval", Depends),
    general("trace_level", Same(NO_EFFECT)),
    general("trace_output", Same(NO_EFFECT)),
    general("upgrade_outgoing_qos", Depends),
    general("user", Depends),
    general(
        "websockets_headers_size",
        Same("the headers of a WebSocket request may be longer than Mosquitto allows"),
    ),
    general("websockets_log_level", Same("WebSockets are logged like everything else")),
    security("acl_file", Depends),
    security("allow_anonymous", Depends),
    security("allow_zero_length_clientid", Depends),
    security(
        "auth_plugin_deny_special_chars",
        Bool(true, Differs, "names with + # or / never widen a rule, whatever this says"),
    ),
    security("auto_id_prefix", Depends),
    security("password_file", Depends),
    security("plugin", Depends),
    security("plugin_opt_*", Same(PLUGIN)),
    security("psk_file", Always(Dropped, NO_PSK)),
    listener("accept_protocol_versions", Depends),
    listener("bind_address", Depends),
    listener("bind_interface", Depends),
    listener("cafile", Depends),
    listener("capath", Depends),
    listener("certfile", Depends),
    listener("ciphers", Always(Differs, SUITES)),
    listener("ciphers_tls1.3", Always(Differs, SUITES)),
    listener("crlfile", Depends),
    listener("dhparamfile", Same("key exchange uses elliptic curves, which need no parameters")),
    listener("disable_client_cert_date_checks", Bool(false, Dropped, "expired certificates are rejected")),
    listener("enable_proxy_protocol", Depends),
    listener(
        "http_dir",
        Always(Dropped, "files are not served over HTTP; use a web server beside the broker"),
    ),
    listener("keyfile", Depends),
    listener("listener", Depends),
    listener("listener_allow_anonymous", Depends),
    listener("listener_auto_id_prefix", Depends),
    listener("max_connections", Depends),
    listener("max_qos", Depends),
    listener("max_topic_alias", Depends),
    listener("max_topic_alias_broker", Depends),
    listener("mount_point", Depends),
    listener("plugin_use", Depends),
    listener("port", Depends),
    listener("protocol", Depends),
    listener(
        "proxy_protocol_v2_require_tls",
        Bool(
            false,
            Lost,
            "TLS information from the proxy is ignored; require TLS at the proxy, and remove the line",
        ),
    ),
    listener("psk_hint", Depends),
    listener("require_certificate", Depends),
    listener("socket_domain", Depends),
    listener("tls_engine", Always(Dropped, ENGINE)),
    listener("tls_engine_kpass_sha1", Always(Dropped, ENGINE)),
    listener("tls_keyform", Depends),
    listener("tls_version", Depends),
    listener("use_identity_as_username", Depends),
    listener("use_subject_as_username", Depends),
    listener("use_username_as_clientid", Depends),
    listener(
        "websockets_origin",
        Always(
            Lost,
            "the Origin of a WebSocket is not checked; let a reverse proxy do it, and remove the line",
        ),
    ),
    bridge("address", Depends),
    bridge("bridge_alpn", Depends),
    bridge(
        "bridge_attempt_unsubscribe",
        Bool(
            false,
            Differs,
            "nothing is unsubscribed: if a topic was `in` before, end the old session at the central broker once",
        ),
    ),
    bridge("bridge_bind_address", Depends),
    bridge("bridge_cafile", Depends),
    bridge("bridge_capath", Depends),
    bridge("bridge_certfile", Depends),
    bridge("bridge_ciphers", Always(Differs, SUITES)),
    bridge("bridge_ciphers_tls1.3", Always(Differs, SUITES)),
    bridge("bridge_identity", Depends),
    bridge("bridge_insecure", Depends),
    bridge("bridge_keyfile", Depends),
    bridge("bridge_max_packet_size", Depends),
    bridge("bridge_max_topic_alias", Same("the central broker is not offered topic aliases, and needs none")),
    bridge("bridge_outgoing_retain", Depends),
    bridge("bridge_protocol_version", Depends),
    bridge("bridge_psk", Depends),
    bridge("bridge_receive_maximum", Depends),
    bridge("bridge_reload_type", Same("a restart applies changes to bridges, and loses nothing")),
    bridge(
        "bridge_require_ocsp",
        Bool(false, Lost, "OCSP is not used; trust only the central broker's own CA, and remove the line"),
    ),
    bridge("bridge_session_expiry_interval", Depends),
    bridge(
        "bridge_tcp_keepalive",
        Always(Differs, "a dead connection is detected by keep_alive and ack_timeout of the bridge"),
    ),
    bridge(
        "bridge_tcp_user_timeout",
        Always(Differs, "a dead connection is detected by ack_timeout of the bridge"),
    ),
    bridge("bridge_tls_use_os_certs", Depends),
    bridge("bridge_tls_version", Depends),
    bridge("cleansession", Depends),
    bridge("connection", Depends),
    bridge("idle_timeout", Same(LAZY)),
    bridge("keepalive_interval", Depends),
    bridge("local_cleansession", Depends),
    bridge("local_clientid", Same(LOCAL)),
    bridge("local_password", Same(LOCAL)),
    bridge("local_username", Same(LOCAL)),
    bridge("notification_topic", Depends),
    bridge("notifications", Depends),
    bridge("notifications_local_only", Depends),
    bridge("remote_clientid", Depends),
    bridge("remote_password", Depends),
    bridge("remote_username", Depends),
    bridge("restart_timeout", Depends),
    bridge("round_robin", Depends),
    bridge("start_type", Depends),
    bridge("threshold", Same(LAZY)),
    bridge("topic", Depends),
    bridge("try_private", Depends),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_option_is_known_once_and_each_other_name_stands_for_one() {
        let mut names: Vec<_> = OPTIONS.iter().map(|known| known.name).collect();
        names.sort_unstable();
        assert!(names.windows(2).all(|pair| pair[0] != pair[1]));
        for (alias, known) in ALIASES {
            assert!(find(alias).is_none(), "{alias}");
            assert!(find(known).is_some(), "{known}");
        }
        assert_eq!(find("plugin_opt_file").map(|known| known.name), Some("plugin_opt_*"));
        assert!(find("plugin_opt_").is_none());
    }
}
