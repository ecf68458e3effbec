//! The grammar of an image's name without its tag, as `deploy/image` and registries accept it.

/// Whether this is `[HOST[:PORT]/]PATH`.
pub fn is_repository(name: &str) -> bool {
    let path = split_host(name).map_or(name, |(_, path)| path);
    path.split('/').all(is_path_component)
}

/// Splits a name into its registry's host and its path, if it begins with a host.
pub fn split_host(name: &str) -> Option<(&str, &str)> {
    name.split_once('/').filter(|(host, _)| is_host(host))
}

/// Container runtimes take any other first part for an account on Docker Hub.
fn is_host(text: &str) -> bool {
    let (address, port) = match text.rsplit_once(':') {
        Some((address, port)) if !text.ends_with(']') => (address, Some(port)),
        _ => (text, None),
    };
    let is_port = |port: &str| !port.starts_with('+') && port.parse::<u16>().is_ok();
    if !port.is_none_or(is_port) {
        return false;
    }

    if let Some(ipv6) = address
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
    {
        return ipv6.parse::<std::net::Ipv6Addr>().is_ok();
    }
    let is_label = |label: &str| {
        !label.is_empty()
            && label
                .chars()
                .all(|letter| letter.is_ascii_alphanumeric() || letter == '-')
    };
    let is_marked = port.is_some() || address.contains('.') || address == "localhost";
    is_marked && address.split('.').all(is_label)
}

/// Lower-case letters and digits, joined by a dot, one or two underscores, or dashes.
fn is_path_component(text: &str) -> bool {
    let is_alphanumeric = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    let is_separator =
        |text: &str| [".", "_", "__"].contains(&text) || text.chars().all(|letter| letter == '-');

    text.starts_with(is_alphanumeric)
        && text.ends_with(is_alphanumeric)
        && text.split(is_alphanumeric).all(is_separator)
}

#[cfg(test)]
mod tests {
    use super::is_repository;

    #[test]
    fn a_repository_has_an_optional_host_and_a_path_in_lower_case() {
        for name in [
            "holdfast",
            "team/holdfast",
            "Registry.example/a.b/c__d/e--f/holdfast",
            "localhost:5000/holdfast",
            "[fd00::1]:5000/holdfast",
            "[fd00::1]/holdfast",
        ] {
            assert!(is_repository(name), "{name}");
        }

        for name in [
            "",
            "ghcr.io/MyOrg/holdfast",
            "https://ghcr.io/team/holdfast",
            "ghcr.io//holdfast",
            "ghcr.io/team-/holdfast",
            "ghcr.io/a..b/holdfast",
            "ghcr.io/my team/holdfast",
            "ghcr.io:port/holdfast",
            "holdfast:1",
            "holdfast@sha256:00",
        ] {
            assert!(!is_repository(name), "{name}");
        }
    }
}
