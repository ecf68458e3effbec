//! Selects the proxy for an API server, as client-go does.

use std::fmt;

use http::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

use super::no_proxy::bypasses_proxy;

/// A proxy, and the setting that names it.
#[derive(Clone, Debug)]
pub struct Proxy {
    /// Its URL and its credentials.
    pub intercept: Intercept,
    setting: &'static str,
}

/// A setting that names no usable proxy.
#[derive(Debug, thiserror::Error)]
#[error(
    "{setting}: {url:?} is not a proxy URL; use http://, https:// or socks5:// and [USER:PASSWORD@]HOST[:PORT]"
)]
pub struct InvalidProxy {
    setting: &'static str,
    /// The URL, with its credentials redacted.
    url: String,
}

impl Proxy {
    /// The proxy for `server`. The kubeconfig's `proxy_url` always applies. Otherwise the variable
    /// for the server's scheme does, unless `NO_PROXY` excludes the server. `variable` reads the
    /// environment.
    pub fn select(
        server: &Uri,
        proxy_url: Option<String>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Proxy>, InvalidProxy> {
        if let Some(url) = proxy_url.filter(|url| !url.is_empty()) {
            return Proxy::parse("proxy-url", &url, server).map(Some);
        }
        let first = |names: [&'static str; 2]| {
            names
                .into_iter()
                .find_map(|name| Some((name, variable(name).filter(|value| !value.is_empty())?)))
        };
        let (_, no_proxy) = first(["NO_PROXY", "no_proxy"]).unwrap_or_default();
        let names = match server.scheme_str() {
            _ if bypasses_proxy(
                &no_proxy,
                server.host().unwrap_or_default(),
                port_or_default(server),
            ) =>
            {
                return Ok(None);
            }
            Some("http") => ["HTTP_PROXY", "http_proxy"],
            _ => ["HTTPS_PROXY", "https_proxy"],
        };
        first(names)
            .map(|(name, url)| Proxy::parse(name, &url, server))
            .transpose()
    }

    fn parse(setting: &'static str, url: &str, server: &Uri) -> Result<Proxy, InvalidProxy> {
        let intercept = Matcher::builder().all(url).build_lossy().intercept(server);
        let is_supported =
            |it: &Intercept| !matches!(it.uri().scheme_str(), Some("socks4" | "socks4a"));
        intercept
            .filter(is_supported)
            .map(|intercept| Proxy { intercept, setting })
            .ok_or_else(|| {
                let url = url
                    .rsplit_once('@')
                    .map_or_else(|| url.to_owned(), |(_, host)| format!("***@{host}"));
                InvalidProxy { setting, url }
            })
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hint = if self.setting == "proxy-url" {
            ""
        } else {
            "; NO_PROXY does not exclude the API server"
        };
        write!(
            formatter,
            "proxy {} (from {}{hint})",
            self.intercept.uri(),
            self.setting
        )
    }
}

/// The port of a URL, or the default of its scheme.
pub fn port_or_default(url: &Uri) -> u16 {
    url.port_u16().unwrap_or(match url.scheme_str() {
        Some("http") => 80,
        Some("socks5" | "socks5h") => 1080,
        _ => 443,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVER: &str = "https://api.example";

    /// `environment`: `NAME=value`, separated by spaces.
    fn select(
        server: &str,
        proxy_url: &str,
        environment: &str,
    ) -> Result<Option<Proxy>, InvalidProxy> {
        let variable = |name: &str| {
            environment
                .split(' ')
                .find_map(|it| it.strip_prefix(name)?.strip_prefix('=').map(Into::into))
        };
        Proxy::select(
            &server.parse().expect("a URL"),
            Some(proxy_url.to_owned()),
            variable,
        )
    }

    #[test]
    fn the_proxy_is_the_one_that_kubectl_would_use() {
        for (server, proxy_url, environment, wanted) in [
            (SERVER, "", "HTTP_PROXY=a ALL_PROXY=b", ""),
            (
                SERVER,
                "",
                "HTTPS_PROXY=a:3128 https_proxy=b",
                "http://a:3128/",
            ),
            (
                SERVER,
                "",
                "HTTPS_PROXY= https_proxy=socks5://b",
                "socks5://b/",
            ),
            (
                "http://api.example",
                "",
                "HTTPS_PROXY=a http_proxy=b",
                "http://b/",
            ),
            (SERVER, "", "HTTPS_PROXY=a NO_PROXY=api.example:443", ""),
            (SERVER, "", "HTTPS_PROXY=a no_proxy=.example", ""),
            (
                SERVER,
                "",
                "HTTPS_PROXY=a NO_PROXY=a no_proxy=*",
                "http://a/",
            ),
            ("https://127.0.0.1:6443", "", "HTTPS_PROXY=a", ""),
            (
                "https://127.0.0.1:6443",
                "https://c",
                "HTTPS_PROXY=a NO_PROXY=*",
                "https://c/",
            ),
        ] {
            let proxy = select(server, proxy_url, environment).expect("is valid");
            let url = proxy.map_or_default(|it| it.intercept.uri().to_string());
            assert_eq!(url, wanted, "{server} {proxy_url} {environment}");
        }
    }

    #[test]
    fn messages_name_the_setting_and_never_the_password() {
        let proxy = select(SERVER, "", "https_proxy=http://me:secret@a")
            .expect("is valid")
            .expect("applies");
        assert_eq!(
            proxy.to_string(),
            "proxy http://a/ (from https_proxy; NO_PROXY does not exclude the API server)"
        );
        let error = select(SERVER, "ftp://me:secret@a", "")
            .expect_err("is no proxy")
            .to_string();
        assert!(
            error.starts_with(r#"proxy-url: "***@a" is not a proxy URL; use http://"#),
            "{error}"
        );
    }
}
