//! The configuration of `holdfast serve`. Flags override environment variables, which override the
//! file.

mod flags;

use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

use bytesize::ByteSize;
use holdfast_api::connection::{Connect, Hosts};
use holdfast_api::host::{BadHost, EndpointUrl, HostPort};
use holdfast_api::tls::KeyPairFiles;
use holdfast_bridge::session::Options;
use holdfast_k8s_translate::duration;
use holdfast_raft::{EphemeralStorage, NodeConfig};
use holdfast_statemachine::command::PutSettings;
use holdfast_statemachine::row::{AllocationOrder, Policy};
use holdfast_statemachine::session::Liveness;

use self::flags::Gateway;
pub use self::flags::{Flags, Mode};
use crate::error::Error;
use crate::grpc::{GatewayOptions, LEASE_MAX};
use crate::security::SecurityConfig;
use crate::wire::{self, Wire};
use crate::{archive, logging, path};

const DEFAULT_LISTEN: &str = "127.0.0.1:7601";
/// The minimum of `--entry-bytes` and `--waiting-bytes`. Few commands fit into less, so a smaller
/// value lacks its unit.
const COMMAND_BYTES_MIN: u64 = 1 << 10;
const DEFAULT_REPLICA_ORGANIZATION: &str = "holdfast:replicas";

/// The validated configuration of a replica.
#[derive(Clone, Debug)]
pub struct Config {
    /// The Raft node.
    pub node: NodeConfig,
    /// The gRPC listen address.
    pub listen: HostPort,
    /// Log format.
    pub log_format: logging::Format,
    /// Log level or filter directives.
    pub log_level: String,
    /// The Kubernetes bridge, if enabled.
    pub kubernetes: Option<Options>,
    /// The Egress gateway, if enabled.
    pub gateway: Option<GatewayOptions>,
    /// The HTTP listen address for metrics and health probes, if enabled.
    pub metrics_listen: Option<String>,
    /// The OTLP collector, if tracing is enabled.
    pub otlp_endpoint: Option<String>,
    /// TLS and roles. `None`: plain text.
    pub security: Option<SecurityConfig>,
    /// The archive, if enabled.
    pub archive: Option<archive::Options>,
    /// A warning for each option that another one overrides.
    pub without_effect: Vec<&'static str>,
}

impl Config {
    /// Reads the configuration file, if any, overrides it with variables and flags, and validates
    /// every value.
    pub fn load(flags: Flags) -> Result<Config, Error> {
        flags.fill_from_file()?.into_config()
    }
}

fn read_file(path: &Path) -> Result<Flags, Error> {
    let text = std::fs::read_to_string(path)
        .map_err(|error| Error::Config(format!("config: {}: {error}", path.display())))?;
    toml::from_str(&text)
        .map_err(|error| Error::Config(format!("config: {}: {error}", path.display())))
}

fn invalid_option(key: &str, value: impl Display, allowed: &str) -> Error {
    Error::Config(format!(
        "{key}: {value} is not allowed; expected {allowed} ({})",
        option_spellings(key)
    ))
}

fn missing_option(key: &str, why: &str) -> Error {
    Error::Config(format!("{key}: missing: {why} ({})", option_spellings(key)))
}

/// Lists the flag, the variable and the file key of an option, for error messages.
fn option_spellings(key: &str) -> String {
    format!(
        "--{key}, HOLDFAST_{}, or {key} in the config file",
        key.replace('-', "_").to_uppercase()
    )
}

fn require_option<T>(key: &str, value: Option<T>) -> Result<T, Error> {
    value.ok_or_else(|| missing_option(key, "it is required"))
}

/// Parses an option's value. The parser's error says what is allowed.
fn parse_option<T, E: Display>(
    key: &str,
    text: &str,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> Result<T, Error> {
    parse(text).map_err(|allowed| invalid_option(key, format!("{text:?}"), &allowed.to_string()))
}

fn parse_duration(key: &str, text: Option<&str>, default: Duration) -> Result<Duration, Error> {
    let parse = |text: &str| {
        duration::parse(text)
            .map(Duration::from_millis)
            .ok_or(duration::ALLOWED)
    };
    text.map_or(Ok(default), |text| parse_option(key, text, parse))
}

fn parse_positive_duration(
    key: &str,
    text: Option<&str>,
    default: Duration,
) -> Result<Duration, Error> {
    Some(parse_duration(key, text, default)?)
        .filter(|it| !it.is_zero())
        .ok_or_else(|| invalid_option(key, "0s", "at least 1ms"))
}

#[derive(Debug, thiserror::Error)]
enum BadCollector {
    #[error(transparent)]
    Address(#[from] BadHost),
    #[error("HOST:PORT of a collector without TLS")]
    Tls,
}

/// The address of an OTLP collector, which is often written as a URL.
fn parse_otlp_endpoint(text: &str) -> Result<String, BadCollector> {
    match text.parse::<EndpointUrl>()? {
        url if url.needs_tls => Err(BadCollector::Tls),
        url => Ok(url.address.to_string()),
    }
}

impl Flags {
    /// Fills the unset options from the configuration file, if there is one.
    fn fill_from_file(mut self) -> Result<Flags, Error> {
        match self.config.take() {
            Some(path) => Ok(self.merge_with_file(read_file(&path)?)),
            None => Ok(self),
        }
    }

    fn into_config(self) -> Result<Config, Error> {
        let name = require_option("name", self.name.as_deref())?;
        let name = parse_option("name", name, member_name)?;
        let data_dir = require_option("data-dir", self.data_dir.clone())?;
        self.check_paths()?;
        self.check_minimums()?;

        let listen: HostPort = parse_option(
            "listen",
            self.listen.as_deref().unwrap_or(DEFAULT_LISTEN),
            str::parse,
        )?;
        let advertise = match &self.advertise {
            Some(advertise) => parse_option("advertise", advertise, HostPort::dialable)?,
            None if listen.is_dialable() => listen.clone(),
            None => {
                return Err(missing_option(
                    "advertise",
                    &format!("other replicas cannot connect to --listen {listen}"),
                ));
            }
        };

        if let Some(capacity) = self.default_capacity
            && capacity > 255
        {
            return Err(invalid_option("default-capacity", capacity, "0 to 255"));
        }

        let mut node = NodeConfig::new(name, data_dir, advertise.as_str());
        node.initial_members = self.parse_initial_members()?;
        node.connect = Connect::resolving(self.parse_static_hosts()?);
        node.has_self_repair = self.self_repair.unwrap_or(false);
        let must_persist = self.require_persistent_storage.unwrap_or(false);
        node.ephemeral_storage = if must_persist {
            EphemeralStorage::Refuse
        } else {
            EphemeralStorage::Warn
        };
        node.rollback_window = parse_duration(
            "rollback-window",
            self.rollback_window.as_deref(),
            node.rollback_window,
        )?;

        let policy = self.policy.clone().map(Policy::from_message).transpose();
        let policy = policy.map_err(|invalid| {
            invalid_option("policy", format!("{:?}", invalid.value), &invalid.allowed)
        })?;
        node.initial_settings = PutSettings {
            policy,
            default_capacity: self.default_capacity,
            ..PutSettings::default()
        };

        let log_format = self.log_format.unwrap_or_default();
        let log_level = self
            .log_level
            .clone()
            .unwrap_or_else(|| "info,openraft=off".to_owned());
        let metrics_listen = self
            .metrics_listen
            .as_deref()
            .map(|at| parse_option("metrics-listen", at, str::parse::<HostPort>));
        let metrics_listen = metrics_listen.transpose()?.map(|at| at.to_string());
        let otlp_endpoint = self
            .otlp_endpoint
            .as_deref()
            .map(|at| parse_option("otlp-endpoint", at, parse_otlp_endpoint))
            .transpose()?;

        let kubernetes = self.bridge_options()?;
        node.allocation_order = self.parse_allocation_order()?;
        let security = self.security_config(&listen, &node)?;
        let archive = self.archive()?;
        self.clone().apply_limits_and_timings(&mut node)?;
        let gateway = self.gateway_options(&node)?;

        Ok(Config {
            node,
            listen,
            log_format,
            log_level,
            kubernetes,
            gateway,
            metrics_listen,
            otlp_endpoint,
            security,
            archive,
            without_effect: self.ignored_option_warnings(),
        })
    }

    /// In mode `antrea`, Antrea's order applies.
    fn parse_allocation_order(&self) -> Result<Option<AllocationOrder>, Error> {
        let order = self
            .allocation_order
            .as_deref()
            .map(|text| parse_option("allocation-order", text, AllocationOrder::parse))
            .transpose()?;
        if self.resolve_mode()? == Some(Mode::Antrea) {
            return Ok(None);
        }
        Ok(order)
    }

    /// Clap has checked the paths of flags and variables, but not those of the file.
    fn check_paths(&self) -> Result<(), Error> {
        for (key, given) in [
            ("data-dir", &self.data_dir),
            ("cert-file", &self.cert_file),
            ("key-file", &self.key_file),
            ("trusted-ca-file", &self.trusted_ca_file),
            ("roles-file", &self.roles_file),
        ] {
            if let Some(given) = given {
                parse_option(key, &given.to_string_lossy(), |_| {
                    path::checked(given.clone())
                })?;
            }
        }
        Ok(())
    }

    fn check_minimums(&self) -> Result<(), Error> {
        let count = |it: Option<usize>| it.map(|it| it as u64);
        let size = |it: Option<ByteSize>| it.map(|it| it.0);
        for (key, given, least, unit) in [
            ("entry-commands", count(self.entry_commands), 1, ""),
            ("waiting-commands", count(self.waiting_commands), 1, ""),
            ("snapshot-entries", self.snapshot_entries, 1, ""),
            (
                "snapshot-log-bytes",
                size(self.snapshot_log_bytes),
                1,
                " byte",
            ),
            (
                "entry-bytes",
                size(self.entry_bytes),
                COMMAND_BYTES_MIN,
                " bytes",
            ),
            (
                "waiting-bytes",
                size(self.waiting_bytes),
                COMMAND_BYTES_MIN,
                " bytes",
            ),
        ] {
            if let Some(given) = given.filter(|given| *given < least) {
                return Err(invalid_option(
                    key,
                    given,
                    &format!("at least {least}{unit}"),
                ));
            }
        }
        Ok(())
    }

    fn has_gateway_options(&self) -> bool {
        self.egress_lease.is_some()
            || self.egress_restart_lease.is_some()
            || self.egress_vanish_share.is_some()
    }

    fn ignored_option_warnings(&self) -> Vec<&'static str> {
        let all = [
            (
                self.plaintext == Some(true) && self.cert_file.is_some(),
                "--plaintext has no effect with --cert-file",
            ),
            (
                self.egress_gateway == Some(Gateway::Off) && self.has_gateway_options(),
                "the other --egress options have no effect with --egress-gateway=off",
            ),
        ];
        all.into_iter()
            .filter_map(|(applies, warning)| applies.then_some(warning))
            .collect()
    }

    fn security_config(
        &self,
        listen: &HostPort,
        node: &NodeConfig,
    ) -> Result<Option<SecurityConfig>, Error> {
        let files = [
            ("cert-file", &self.cert_file),
            ("key-file", &self.key_file),
            ("trusted-ca-file", &self.trusted_ca_file),
        ];
        if let [
            (_, Some(certificate)),
            (_, Some(key)),
            (_, Some(authorities)),
        ] = files
        {
            let replicas = self
                .replica_organization
                .clone()
                .unwrap_or_else(|| DEFAULT_REPLICA_ORGANIZATION.to_owned());
            if replicas.is_empty() {
                return Err(invalid_option(
                    "replica-organization",
                    "an empty name",
                    "the name of an organization",
                ));
            }
            return Ok(Some(SecurityConfig {
                own: KeyPairFiles {
                    certificate: certificate.clone(),
                    key: key.clone(),
                },
                authorities: authorities.clone(),
                replicas,
                roles: self.roles_file.clone(),
                advertise: node.address.clone(),
                has_peers: node
                    .initial_members
                    .iter()
                    .any(|(name, _)| *name != node.name),
            }));
        }

        if let Some((key, _)) = files.iter().find(|(_, file)| file.is_none())
            && files.iter().any(|(_, file)| file.is_some())
        {
            return Err(missing_option(
                key,
                "TLS needs a certificate, its key and a CA bundle",
            ));
        }
        for (key, is_given) in [
            ("roles-file", self.roles_file.is_some()),
            ("replica-organization", self.replica_organization.is_some()),
        ] {
            if is_given {
                return Err(missing_option("cert-file", &format!("{key} requires TLS")));
            }
        }

        if !listen.is_loopback() && self.plaintext != Some(true) {
            let why = format!("{listen} is not a loopback address, so it needs TLS or --plaintext");
            return Err(missing_option("cert-file", &why));
        }
        Ok(None)
    }

    fn bridge_options(&self) -> Result<Option<Options>, Error> {
        let node_grace = parse_duration("node-grace", self.node_grace.as_deref(), Duration::ZERO)?;
        let node_stable =
            parse_duration("node-stable", self.node_stable.as_deref(), Duration::ZERO)?;

        let status_rate = self
            .status_rate
            .map_or(Options::default().status_rate, |rate| rate.0);
        if !Options::STATUS_RATES.contains(&status_rate) {
            return Err(invalid_option(
                "status-rate",
                format!("{status_rate} bytes"),
                "64KiB to 1GiB",
            ));
        }

        let recheck_period = parse_positive_duration(
            "recheck-period",
            self.recheck_period.as_deref(),
            Options::default().recheck_period,
        )?;
        if !Options::RECHECK_PERIODS.contains(&recheck_period) {
            return Err(invalid_option(
                "recheck-period",
                format!("{recheck_period:?}"),
                "1s to 1m",
            ));
        }

        let given = [
            (
                "node-grace",
                self.node_grace.as_ref().map(|given| format!("{given:?}")),
            ),
            (
                "node-stable",
                self.node_stable.as_ref().map(|given| format!("{given:?}")),
            ),
            (
                "status-rate",
                self.status_rate.map(|given| given.to_string()),
            ),
            (
                "pace-tenants",
                self.pace_tenants.map(|given| given.to_string()),
            ),
            (
                "recheck-period",
                self.recheck_period
                    .as_ref()
                    .map(|given| format!("{given:?}")),
            ),
        ];
        for (key, given) in given {
            if self.kubernetes.is_none()
                && let Some(given) = given
            {
                return Err(invalid_option(
                    key,
                    given,
                    "this option only with --kubernetes",
                ));
            }
        }

        Ok(self.resolve_mode()?.map(|mode| Options {
            mode: mode.into(),
            node_grace,
            node_stable,
            status_rate,
            // Antrea's agents read a Pod's reservation from the status, so a delay would change its IP.
            pace_tenants: self.pace_tenants.unwrap_or(mode == Mode::Standalone),
            recheck_period,
            gateway: None,
            restart_lease: Duration::ZERO,
            has_read_only_records: !self.write_records.unwrap_or(true),
            ignores_cni_bypass: self.ignore_cni_bypass.unwrap_or(false),
            volume: None,
        }))
    }

    /// The mode that `--mode` or the value of `--kubernetes` selects. `None` without Kubernetes.
    fn resolve_mode(&self) -> Result<Option<Mode>, Error> {
        let Some(mode) = self.mode else {
            return Ok(self
                .kubernetes
                .map(|value| value.unwrap_or(Mode::Standalone)));
        };

        let allowed = match self.kubernetes {
            None => "this option only with --kubernetes",
            // In the wrong mode, two controllers would write the same objects.
            Some(Some(other)) if other != mode => {
                "only the mode that --kubernetes has as its value"
            }
            Some(_) => return Ok(Some(mode)),
        };
        let name = format!("{mode:?}").to_lowercase();
        Err(invalid_option("mode", name, allowed))
    }

    fn archive(&self) -> Result<Option<archive::Options>, Error> {
        let log = self.archive_log.unwrap_or(false);
        let Some(text) = &self.archive else {
            let is_meant = log || self.archive_period.is_some() || self.archive_keep.is_some();
            return if is_meant {
                Err(missing_option(
                    "archive",
                    "the other archive options require it",
                ))
            } else {
                Ok(None)
            };
        };
        let location = text.parse::<archive::Location>();
        let location =
            location.map_err(|allowed| invalid_option("archive", format!("{text:?}"), &allowed))?;
        let period = parse_positive_duration(
            "archive-period",
            self.archive_period.as_deref(),
            Duration::from_hours(1),
        )?;
        let keep = self.archive_keep.unwrap_or(24);
        if keep == 0 {
            return Err(invalid_option("archive-keep", keep, "at least 1"));
        }
        Ok(Some(archive::Options {
            location,
            log,
            period,
            keep,
        }))
    }

    fn gateway_options(&self, node: &NodeConfig) -> Result<Option<GatewayOptions>, Error> {
        let lease = parse_duration(
            "egress-lease",
            self.egress_lease.as_deref(),
            Duration::from_secs(3),
        )?;
        if !(Duration::from_secs(1)..=LEASE_MAX).contains(&lease) {
            return Err(invalid_option(
                "egress-lease",
                format!("{lease:?}"),
                "1s to 10m",
            ));
        }

        let restart_lease = parse_duration(
            "egress-restart-lease",
            self.egress_restart_lease.as_deref(),
            Duration::from_mins(1),
        )?;
        if restart_lease > LEASE_MAX {
            return Err(invalid_option(
                "egress-restart-lease",
                format!("{restart_lease:?}"),
                "0s to 10m",
            ));
        }

        let vanish_share = self.egress_vanish_share.unwrap_or(50);
        if !(1..=100).contains(&vanish_share) {
            return Err(invalid_option(
                "egress-vanish-share",
                vanish_share,
                "1 to 100",
            ));
        }

        let (setting, liveness) = match self.egress_gateway {
            Some(Gateway::On) => ("on", Liveness::Session),
            Some(Gateway::ReadyNodes) => ("ready-nodes", Liveness::Both),
            None if self.has_gateway_options() => {
                return Err(missing_option(
                    "egress-gateway",
                    "egress-lease, egress-restart-lease and egress-vanish-share require it",
                ));
            }
            Some(Gateway::Off) | None => return Ok(None),
        };

        match self.resolve_mode()? {
            Some(Mode::Standalone) => {}
            Some(Mode::Antrea) => {
                return Err(invalid_option(
                    "egress-gateway",
                    setting,
                    "off, because Antrea's agents host egress IPs in antrea mode",
                ));
            }
            None => {
                return Err(invalid_option(
                    "egress-gateway",
                    setting,
                    "this option only with --kubernetes",
                ));
            }
        }

        Ok(Some(GatewayOptions {
            liveness,
            lease,
            restart_lease,
            election: node.timings.election_min,
            vanish_share,
        }))
    }

    fn parse_initial_members(&self) -> Result<Vec<(String, String)>, Error> {
        let text = self.initial_members.as_deref().unwrap_or_default();
        let member = |item: &str| {
            let refused = || {
                invalid_option(
                    "initial-members",
                    format!("{item:?}"),
                    "NAME=HOST:PORT, comma-separated",
                )
            };
            let (name, at) = item.split_once('=').ok_or_else(refused)?;
            let address = parse_option("initial-members", at, HostPort::dialable)?;
            Ok((
                parse_option("initial-members", name.trim(), member_name)?,
                address.to_string(),
            ))
        };
        text.split(',')
            .map(str::trim)
            .filter(|item| !item.is_empty())
            .map(member)
            .collect()
    }

    fn parse_static_hosts(&self) -> Result<Hosts, Error> {
        let hosts = self.resolve.as_deref().unwrap_or_default().parse::<Hosts>();
        hosts.map_err(|why| {
            Error::Config(format!("resolve: {why} ({})", option_spellings("resolve")))
        })
    }

    fn apply_limits_and_timings(self, node: &mut NodeConfig) -> Result<(), Error> {
        node.cluster_token = self.cluster_token.unwrap_or_default();
        let limits = &mut node.limits;
        limits.entry_commands = self.entry_commands.unwrap_or(limits.entry_commands);
        limits.entry_bytes = bytes_or_default(self.entry_bytes, limits.entry_bytes);
        limits.waiting_commands = self.waiting_commands.unwrap_or(limits.waiting_commands);
        limits.waiting_bytes = bytes_or_default(self.waiting_bytes, limits.waiting_bytes);
        let snapshots = &mut node.snapshots;
        snapshots.entries = self.snapshot_entries.unwrap_or(snapshots.entries);
        snapshots.log_bytes = self
            .snapshot_log_bytes
            .map_or(snapshots.log_bytes, |size| size.0);
        snapshots.keep_entries = self.snapshot_keep_entries.unwrap_or(snapshots.keep_entries);
        node.disk_watermark = self
            .disk_watermark
            .map_or(node.disk_watermark, |size| size.0);
        let timings = &mut node.timings;
        timings.heartbeat =
            parse_positive_duration("heartbeat", self.heartbeat.as_deref(), timings.heartbeat)?;
        timings.election_min = parse_positive_duration(
            "election-min",
            self.election_min.as_deref(),
            timings.election_min,
        )?;
        timings.election_max = parse_positive_duration(
            "election-max",
            self.election_max.as_deref(),
            timings.election_max,
        )?;
        timings.file_check =
            parse_positive_duration("file-check", self.file_check.as_deref(), timings.file_check)?;
        timings.row_check =
            parse_positive_duration("row-check", self.row_check.as_deref(), timings.row_check)?;
        node.validate().map_err(|error| match error {
            holdfast_raft::Error::Config { key, why } => {
                Error::Config(format!("{}: {why}", key.replace('_', "-")))
            }
            error => Error::Config(error.to_string()),
        })
    }
}

fn bytes_or_default(size: Option<ByteSize>, default: usize) -> usize {
    size.map_or(default, |size| {
        usize::try_from(size.0).unwrap_or(usize::MAX)
    })
}

/// Validates the name of a Raft member.
pub fn member_name(text: &str) -> Result<String, String> {
    if text != text.trim() || text.contains("$(") {
        return Err("a name without spaces around it, and with variables written out".to_owned());
    }
    wire::name("", text.to_owned())
        .map(|name| name.to_string())
        .map_err(|invalid| invalid.allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minimal_flags() -> Flags {
        Flags {
            name: Some("a".into()),
            data_dir: Some("/data".into()),
            ..Flags::default()
        }
    }

    fn load_error(flags: Flags) -> String {
        let failure = flags.into_config().expect_err("must be refused");
        assert!(matches!(failure, Error::Config(_)), "{failure}");
        failure.to_string()
    }

    #[test]
    fn the_two_spellings_of_the_mode_must_agree() {
        let resolve = |file: &str| {
            let file: Flags = toml::from_str(file).expect("valid TOML");
            Flags::default().merge_with_file(file).resolve_mode()
        };

        for file in [
            "kubernetes = 'antrea'",
            "kubernetes = 'antrea'\nmode = 'antrea'",
        ] {
            assert_eq!(resolve(file).expect(file), Some(Mode::Antrea));
        }
        for file in [
            "mode = 'antrea'",
            "kubernetes = 'standalone'\nmode = 'antrea'",
        ] {
            let error = resolve(file).expect_err(file).to_string();
            assert!(error.contains("mode: antrea is not allowed"), "{error}");
        }
    }

    #[test]
    fn tenants_are_paced_by_default_only_in_mode_standalone() {
        for (file, expected) in [
            ("kubernetes = 'standalone'", true),
            ("kubernetes = 'standalone'\npace-tenants = false", false),
            ("kubernetes = 'antrea'", false),
            ("kubernetes = 'antrea'\npace-tenants = true", true),
        ] {
            let flags: Flags = toml::from_str(file).expect("valid TOML");
            let options = flags.bridge_options().expect(file).expect("a bridge");
            assert_eq!(options.pace_tenants, expected, "{file}");
        }
    }

    #[test]
    fn flags_win_over_the_file() {
        let file: Flags = toml::from_str(
            "name = \"file\"\ndata-dir = \"/file\"\npolicy = \"spread\"\nentry-commands = 7\nheartbeat = \"250ms\"\n\
             disk-watermark = \"8MiB\"\nsnapshot-log-bytes = 16777216",
        )
        .expect("reads");
        let flags = Flags {
            name: Some("flag".into()),
            ..Flags::default()
        };
        let config = flags.merge_with_file(file).into_config().expect("is right");
        assert_eq!(
            (config.node.name.as_str(), config.node.data_dir.to_str()),
            ("flag", Some("/file"))
        );
        assert_eq!(
            (
                config.node.limits.entry_commands,
                config.node.timings.heartbeat.as_millis()
            ),
            (7, 250)
        );
        assert_eq!(
            (config.node.initial_settings.policy, config.listen.as_str()),
            (Some(Policy::Spread), DEFAULT_LISTEN)
        );
        assert_eq!(
            (config.node.disk_watermark, config.node.snapshots.log_bytes),
            (8 << 20, 16 << 20)
        );
    }

    #[test]
    fn a_value_that_is_not_allowed_is_named_by_its_key() {
        assert!(
            load_error(Flags {
                name: None,
                ..minimal_flags()
            })
            .starts_with("name: missing: it is required (--name, HOLDFAST_NAME, ")
        );
        let with = |change: fn(&mut Flags)| {
            let mut flags = minimal_flags();
            change(&mut flags);
            load_error(flags)
        };
        for (text, key) in [
            (
                with(|flags| flags.listen = Some("here".into())),
                "listen: \"here\"",
            ),
            (
                with(|flags| flags.listen = Some("0.0.0.0:1".into())),
                "advertise: missing: ",
            ),
            (
                with(|flags| flags.default_capacity = Some(256)),
                "default-capacity: 256",
            ),
            (
                with(|flags| flags.policy = Some("random".into())),
                "policy: \"random\"",
            ),
            (
                with(|flags| flags.initial_members = Some("a=x:1,b".into())),
                "initial-members: \"b\"",
            ),
            (
                with(|flags| flags.resolve = Some("a=b".into())),
                "resolve: \"a=b\" is not allowed",
            ),
            (
                with(|flags| flags.archive = Some("gs://b".into())),
                "archive: \"gs://b\"",
            ),
            (
                with(|flags| flags.archive_log = Some(true)),
                "archive: missing",
            ),
            (
                with(|flags| flags.heartbeat = Some("soon".into())),
                "heartbeat: \"soon\"",
            ),
            (
                with(|flags| flags.status_rate = Some(ByteSize::kib(63))),
                "status-rate: 64512 bytes",
            ),
            (
                with(|flags| flags.status_rate = Some(ByteSize::gib(2))),
                "status-rate: 2147483648 bytes",
            ),
            (
                with(|flags| flags.recheck_period = Some("2m".into())),
                "recheck-period: 120s",
            ),
            (
                with(|flags| flags.status_rate = Some(ByteSize::mib(1))),
                "status-rate: 1.0 MiB is not allowed; expected this option only with",
            ),
            (
                with(|flags| flags.pace_tenants = Some(true)),
                "pace-tenants: true is not allowed; expected this option only with",
            ),
            (
                with(|flags| flags.listen = Some("10.0.0.1:1".into())),
                "cert-file: missing: 10.0.0.1:1 is not",
            ),
            (
                with(|flags| flags.key_file = Some("k".into())),
                "cert-file: missing: TLS needs",
            ),
            (
                with(|flags| flags.cert_file = Some("c".into())),
                "key-file: missing: TLS needs",
            ),
            (
                with(|flags| flags.roles_file = Some("r".into())),
                "cert-file: missing: roles-file requires TLS",
            ),
            (
                with(|flags| flags.election_min = Some("1ms".into())),
                "timings.election-min: ",
            ),
            (
                with(|flags| flags.election_max = Some("1100ms".into())),
                "timings.election-max: ",
            ),
        ] {
            assert!(text.starts_with(key), "{text}");
        }
    }

    #[test]
    fn a_size_is_written_in_bytes_or_with_its_unit() {
        #[derive(Debug, clap::Parser)]
        struct Line {
            #[command(flatten)]
            flags: Flags,
        }
        let watermark = |text: &str| {
            let line = ["serve", "--disk-watermark", text];
            <Line as clap::Parser>::try_parse_from(line)
                .ok()
                .and_then(|line| line.flags.disk_watermark)
        };
        for text in ["8MiB", "8Mi", "8388608"] {
            assert_eq!(watermark(text), Some(ByteSize::mib(8)), "{text}");
        }
        for text in ["", "MiB", "8 litres", "-1"] {
            assert_eq!(watermark(text), None, "{text}");
        }
    }

    #[test]
    fn an_unknown_key_in_the_file_is_named() {
        let error = toml::from_str::<Flags>("data_dir = \"x\"")
            .expect_err("must be refused")
            .to_string();
        assert!(
            error.contains("data_dir") && error.contains("data-dir"),
            "{error}"
        );
    }
}
