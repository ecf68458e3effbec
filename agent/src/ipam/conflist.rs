//! A CNI network configuration list, parsed as libcni parses it.

use std::collections::BTreeSet;

use holdfast_cni::Ipam;
use serde_json::Value;

/// The released versions of the CNI specification. They sort as strings.
const VERSIONS: [&str; 7] = [
    "0.1.0", "0.2.0", "0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0",
];

/// A `*.conflist` file that a container runtime can load.
#[derive(Debug)]
pub struct Conflist {
    pub content: Vec<u8>,
    pub json: Value,
    /// The versions that a runtime may select, each with its field. One that predates `cniVersions`
    /// takes `cniVersion`.
    pub versions: Vec<(&'static str, String)>,
    plugins: Vec<Value>,
}

/// An instance of the bridge plugin.
pub struct Bridge<'a> {
    pub name: &'a str,
    /// Whether the Node is the Pods' gateway. The plugin then enables forwarding, and the bridge
    /// needs no uplink.
    pub is_gateway: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum ConflistError {
    #[error("not valid JSON: {0}")]
    Json(#[from] serde_json::Error),
    #[error("{field}: {value} is not allowed; expected {allowed}")]
    Field {
        field: String,
        value: Value,
        allowed: String,
    },
    #[error("{0}")]
    Ipam(holdfast_cni::Error),
}

fn require(is_valid: bool, field: &str, value: &Value, allowed: &str) -> Result<(), ConflistError> {
    let error = || ConflistError::Field {
        field: field.to_owned(),
        value: value.clone(),
        allowed: allowed.to_owned(),
    };
    if is_valid { Ok(()) } else { Err(error()) }
}

impl Conflist {
    pub fn parse(content: Vec<u8>) -> Result<Conflist, ConflistError> {
        let list: Value = serde_json::from_slice(&content)?;
        let name = list["name"].as_str().unwrap_or_default();
        let is_name = name.starts_with(|it: char| it.is_ascii_alphanumeric())
            && name
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || "_.-".contains(it));
        require(
            is_name,
            "name",
            &list["name"],
            "a letter or digit, followed by letters, digits, '_', '.' or '-'",
        )?;
        for field in ["disableCheck", "disableGC", "loadOnlyInlinedPlugins"] {
            let Some(value) = list.get(field) else {
                continue;
            };
            let is_word = value
                .as_str()
                .is_some_and(|it| matches!(&*it.to_lowercase(), "true" | "false"));
            require(value.is_boolean() || is_word, field, value, "true or false")?;
        }
        let plugins = list["plugins"].as_array().cloned().unwrap_or_default();
        require(
            !plugins.is_empty(),
            "plugins",
            &list["plugins"],
            "a list of at least one plugin",
        )?;
        for (index, plugin) in plugins.iter().enumerate() {
            check_plugin(&format!("plugins[{index}]"), plugin)?;
        }
        Ok(Conflist {
            versions: parse_versions(&list)?,
            content,
            json: list,
            plugins,
        })
    }

    /// The file with further plugins at its end. One of a type that it has already is left out.
    pub fn append_plugins(&self, mut further: Vec<Value>) -> Vec<u8> {
        further.retain(|it| self.plugins.iter().all(|own| own["type"] != it["type"]));
        if further.is_empty() {
            return self.content.clone();
        }
        let mut json = self.json.clone();
        json["plugins"] = [&self.plugins[..], &further].concat().into();
        format!("{json:#}\n").into_bytes()
    }

    /// The plugins that the runtime executes, and the IPAM plugins that those delegate to.
    pub fn binaries(&self) -> BTreeSet<&str> {
        let types = self
            .plugins
            .iter()
            .flat_map(|plugin| [&plugin["type"], &plugin["ipam"]["type"]]);
        types
            .filter_map(Value::as_str)
            .filter(|name| !name.is_empty())
            .collect()
    }

    pub fn bridges(&self) -> impl Iterator<Item = Bridge<'_>> {
        self.plugins
            .iter()
            .filter(|plugin| plugin["type"] == "bridge")
            .map(|plugin| Bridge {
                name: plugin["bridge"].as_str().unwrap_or("cni0"),
                is_gateway: plugin["isGateway"] == true || plugin["isDefaultGateway"] == true,
            })
    }
}

fn parse_versions(list: &Value) -> Result<Vec<(&'static str, String)>, ConflistError> {
    let version = list["cniVersion"].as_str().unwrap_or_default();
    require(
        VERSIONS.contains(&version),
        "cniVersion",
        &list["cniVersion"],
        &VERSIONS.join(", "),
    )?;
    let mut versions = vec![("cniVersion", version.to_owned())];
    if let Some(listed) = list.get("cniVersions") {
        let is_version = |it: &Value| {
            it.as_str().is_some_and(|it| {
                it.split('.').count() <= 3 && it.split('.').all(|it| it.parse::<u32>().is_ok())
            })
        };
        let all = listed.as_array().filter(|all| all.iter().all(is_version));
        require(
            all.is_some(),
            "cniVersions",
            listed,
            "a list of versions such as \"1.0.0\"",
        )?;
        // libcni takes the highest that it knows, without asking the plugins.
        let known = all
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .filter(|it| VERSIONS.contains(it));
        versions.extend(
            known
                .max()
                .filter(|it| *it > version)
                .map(|it| ("cniVersions", it.to_owned())),
        );
    }
    Ok(versions)
}

fn check_plugin(at: &str, plugin: &Value) -> Result<(), ConflistError> {
    const BINARY: &str = "the file name of a plugin";
    let is_binary = |value: &Value| value.as_str().is_some_and(|it| !it.contains('/'));
    let kind = &plugin["type"];
    let ipam = &plugin["ipam"];
    let capabilities = &plugin["capabilities"];
    require(
        is_binary(kind) && kind != "",
        &format!("{at}.type"),
        kind,
        BINARY,
    )?;
    require(
        ipam.is_null() || ipam.is_object(),
        &format!("{at}.ipam"),
        ipam,
        "an object",
    )?;
    require(
        ipam["type"].is_null() || is_binary(&ipam["type"]),
        &format!("{at}.ipam.type"),
        &ipam["type"],
        BINARY,
    )?;
    let are_flags = capabilities
        .as_object()
        .map_or(capabilities.is_null(), |it| {
            it.values().all(Value::is_boolean)
        });
    require(
        are_flags,
        &format!("{at}.capabilities"),
        capabilities,
        "an object whose values are true or false",
    )?;
    if ipam["type"] == Ipam::TYPE {
        Ipam::read(ipam).map_err(ConflistError::Ipam)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn with(field: &str, value: Value) -> Result<Conflist, ConflistError> {
        let mut list = json!({"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "ptp"}]});
        list[field] = value;
        Conflist::parse(list.to_string().into_bytes())
    }

    #[test]
    fn an_invalid_conflist_is_rejected_with_the_field_name() {
        for (field, value, expected) in [
            ("name", json!("my pods"), "name: \"my pods\" is not allowed"),
            (
                "cniVersion",
                json!("1.0"),
                "cniVersion: \"1.0\" is not allowed; expected 0.1.0, ",
            ),
            ("cniVersions", json!(["new"]), "cniVersions: [\"new\"]"),
            ("disableGC", json!(1), "disableGC: 1"),
            ("plugins", json!([]), "plugins: []"),
            (
                "plugins",
                json!([{"type": "ptp"}, {"type": "../sh"}]),
                "plugins[1].type: \"../sh\"",
            ),
            (
                "plugins",
                json!([{"type": "ptp", "ipam": {"type": "/bin/sh"}}]),
                "plugins[0].ipam.type",
            ),
            (
                "plugins",
                json!([{"type": "ptp", "capabilities": ["ips"]}]),
                "plugins[0].capabilities",
            ),
            (
                "plugins",
                json!([{"type": "ptp", "ipam": {"type": Ipam::TYPE, "ranges": []}}]),
                "ipam.ranges",
            ),
        ] {
            let error = with(field, value).expect_err(expected).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn old_and_new_runtimes_select_different_versions() {
        let selected = |listed| with("cniVersions", listed).expect("it is valid").versions;
        let [plain, highest] = [
            ("cniVersion", "1.0.0".to_owned()),
            ("cniVersions", "1.1.0".to_owned()),
        ];
        assert_eq!(
            selected(json!(["0.4.0", "1.1.0", "2.0.0"])),
            [plain.clone(), highest]
        );
        assert_eq!(selected(json!(["0.4.0"])), [plain]);
    }
}
