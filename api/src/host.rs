//! Host names, `HOST:PORT` addresses and endpoint URLs, as operators write them.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddrV6};
use std::str::FromStr;

/// The longest DNS name and the longest label, in bytes: RFC 1035, section 2.3.4.
const NAME_MAX: usize = 253;
const LABEL_MAX: usize = 63;

/// Why a text is not an address. Each message says what is allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadHost {
    /// The host is neither an IP nor a DNS name.
    #[error("an IP address or a DNS name as the host")]
    Host,
    /// The host or the port is missing or malformed.
    #[error("HOST:PORT, such as 10.0.0.1:7601 or holdfast.example:7601")]
    Form,
    /// It is a URL.
    #[error("HOST:PORT, without a scheme, user or path")]
    Url,
    /// An IPv6 address has no brackets, so its last group could be the port.
    #[error("HOST:PORT with an IPv6 address in brackets, such as [fd00::1]:7601")]
    Brackets,
    /// It is not an address that another machine can connect to.
    #[error(
        "an address that others can connect to: no wildcard, multicast or zoneless link-local IP, and no port 0"
    )]
    Undialable,
}

/// An IP address or a DNS name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Host {
    /// An IP address.
    Ip(IpAddr),
    /// A DNS name, in lower case.
    Name(String),
}

impl FromStr for Host {
    type Err = BadHost;

    fn from_str(text: &str) -> Result<Host, BadHost> {
        if let Ok(ip) = text.parse() {
            return Ok(Host::Ip(ip));
        }
        let name = text.to_ascii_lowercase();
        let labels = || name.strip_suffix('.').unwrap_or(&name).split('.');
        let is_label = |label: &str| {
            (1..=LABEL_MAX).contains(&label.len())
                && !label.starts_with('-')
                && !label.ends_with('-')
                && label
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
        };
        // The resolver would read 10.1, 010.0.0.1 and 0x7f.1 as other IPv4 addresses than they look
        // like.
        let is_number = |label: &str| match label.strip_prefix("0x") {
            Some(digits) => digits.chars().all(|c| c.is_ascii_hexdigit()),
            None => label.chars().all(|c| c.is_ascii_digit()),
        };
        if name.len() > NAME_MAX
            || !labels().all(is_label)
            || labels().next_back().is_some_and(is_number)
        {
            return Err(BadHost::Host);
        }
        Ok(Host::Name(name))
    }
}

/// A host and a port. It keeps its spelling, because member addresses are compared as text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    text: String,
    host: Host,
    port: u16,
}

impl FromStr for HostPort {
    type Err = BadHost;

    fn from_str(text: &str) -> Result<HostPort, BadHost> {
        let text = text.trim();
        if text.contains(['/', '@']) {
            return Err(BadHost::Url);
        }
        let (host, port) = text.rsplit_once(':').ok_or(BadHost::Form)?;
        let is_digits = port.bytes().all(|byte| byte.is_ascii_digit());
        let port = port
            .parse()
            .ok()
            .filter(|_| is_digits)
            .ok_or(BadHost::Form)?;
        let host = match host {
            "" => return Err(BadHost::Form),
            // As netstat prints the IPv6 wildcard. It cannot be an address without a port.
            "::" => Host::Ip(Ipv6Addr::UNSPECIFIED.into()),
            _ if host.starts_with('[') => Host::Ip(
                (*text
                    .parse::<SocketAddrV6>()
                    .map_err(|_| BadHost::Brackets)?
                    .ip())
                .into(),
            ),
            _ if host.contains(':') => return Err(BadHost::Brackets),
            _ => host.parse()?,
        };
        Ok(HostPort {
            text: text.to_owned(),
            host,
            port,
        })
    }
}

impl HostPort {
    /// Reads an address that other machines are to connect to.
    pub fn dialable(text: &str) -> Result<HostPort, BadHost> {
        Some(text.parse()?)
            .filter(HostPort::is_dialable)
            .ok_or(BadHost::Undialable)
    }

    /// Whether it names one listener, also from another machine.
    pub fn is_dialable(&self) -> bool {
        let is_unicast = |ip: IpAddr| match ip {
            _ if ip.is_unspecified() || ip.is_multicast() => false,
            IpAddr::V4(ip) => !ip.is_broadcast(),
            IpAddr::V6(ip) => !ip.is_unicast_link_local() || self.text.contains('%'),
        };
        self.port != 0 && self.ip().is_none_or(is_unicast)
    }

    /// Whether only this machine reaches it.
    pub fn is_loopback(&self) -> bool {
        matches!(&self.host, Host::Name(name) if name == "localhost")
            || self.ip().is_some_and(|ip| ip.is_loopback())
    }

    /// The address as it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    fn ip(&self) -> Option<IpAddr> {
        match self.host {
            Host::Ip(ip) => Some(ip.to_canonical()),
            Host::Name(_) => None,
        }
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Where a client connects to: `HOST:PORT`, optionally after `http://` or `https://`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointUrl {
    text: String,
    /// The host and the port.
    pub address: HostPort,
    /// Whether the scheme is `https`.
    pub needs_tls: bool,
}

impl FromStr for EndpointUrl {
    type Err = BadHost;

    fn from_str(text: &str) -> Result<EndpointUrl, BadHost> {
        let text = text.trim();
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let needs_tls = scheme.eq_ignore_ascii_case("https");
        if !needs_tls && !scheme.eq_ignore_ascii_case("http") {
            return Err(BadHost::Url);
        }
        let address: HostPort = rest.strip_suffix('/').unwrap_or(rest).parse()?;
        if address.port == 0 {
            return Err(BadHost::Undialable);
        }
        Ok(EndpointUrl {
            text: text.to_owned(),
            address,
            needs_tls,
        })
    }
}

impl AsRef<str> for EndpointUrl {
    fn as_ref(&self) -> &str {
        &self.text
    }
}
