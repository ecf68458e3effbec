//! `NO_PROXY`, by the rules of Go's `net/http`.
//!
//! hyper-util has a matcher, but with curl's rules: it knows no ports and no `*.example.com`, lets
//! `.example.com` match the domain itself, and sends loopback to the proxy.

use std::net::IpAddr;

use ipnet::IpNet;

/// Whether a host is reached directly. `list` is the value of `NO_PROXY`, in which invalid entries
/// match nothing.
pub fn bypasses_proxy(list: &str, host: &str, port: u16) -> bool {
    let host = host.to_ascii_lowercase();
    let is_local = host == "localhost" || parse_ip(&host).is_some_and(|ip| ip.is_loopback());
    is_local
        || list
            .to_ascii_lowercase()
            .split(',')
            .any(|entry| matches_entry(entry.trim(), &host, port))
}

fn matches_entry(entry: &str, host: &str, port: u16) -> bool {
    if entry == "*" {
        return true;
    }
    if let Ok(network) = entry.parse::<IpNet>() {
        return parse_ip(host).is_some_and(|ip| network.contains(&ip));
    }
    let name = match entry.rsplit_once(':').filter(|_| parse_ip(entry).is_none()) {
        Some((name, only)) if only.is_empty() || only == port.to_string() => name,
        Some(_) => return false,
        None => entry,
    };
    if let Some(address) = parse_ip(host) {
        return parse_ip(name) == Some(address);
    }
    match name.strip_prefix("*.").or_else(|| name.strip_prefix('.')) {
        Some(domain) => is_subdomain(host, domain),
        None => !name.is_empty() && (host == name || is_subdomain(host, name)),
    }
}

fn is_subdomain(host: &str, domain: &str) -> bool {
    host.strip_suffix(domain)
        .is_some_and(|rest| rest.ends_with('.'))
}

/// An IP address, with or without the brackets of a URL.
fn parse_ip(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']'])
        .parse()
        .ok()
        .map(|ip: IpAddr| ip.to_canonical())
}

#[test]
fn entries_match_as_in_go() {
    for (list, host, direct) in [
        ("", "api.example.com", false),
        ("", "localhost", true),
        ("", "127.8.0.1", true),
        ("", "[::1]", true),
        ("other, *", "192.0.2.1", true),
        ("example.com", "example.com", true),
        (" ,EXAMPLE.com ,", "api.Example.com", true),
        ("example.com", "badexample.com", false),
        (".example.com", "api.example.com", true),
        (".example.com", "example.com", false),
        ("*.example.com", "api.example.com", true),
        ("*.example.com", "example.com", false),
        ("example.com:6443", "api.example.com", true),
        ("example.com:443", "api.example.com", false),
        ("192.0.2.1", "192.0.2.1", true),
        ("192.0.2.1:6443", "192.0.2.1", true),
        ("192.0.2.1:443", "192.0.2.1", false),
        ("2.1", "192.0.2.1", false),
        ("192.0.2.9/24", "192.0.2.1", true),
        ("192.0.2.0/24", "198.51.100.1", false),
        ("192.0.2.0/24", "api.example.com", false),
        ("2001:db8::/32", "[2001:db8::1]", true),
        ("2001:db8:0::1", "[2001:db8::1]", true),
        ("[2001:db8::1]:6443", "[2001:db8::1]", true),
        ("[2001:db8::1]:443", "[2001:db8::1]", false),
        (":6443,192.0.2.0/99,<local>", "api.example.com", false),
    ] {
        assert_eq!(
            bypasses_proxy(list, host, 6443),
            direct,
            "NO_PROXY={list} for {host}"
        );
    }
}
