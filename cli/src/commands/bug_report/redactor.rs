//! Removes credentials from a report: by their place in an object, by their form, and wherever a
//! value from such a place occurs again.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

const REDACTED: &str = "REDACTED";

/// How the name of a credential ends. The name of its file, such as `--token-file`, does not.
const NAME_END: &str = "(?i:token|passwords?|passwd|passphrase|_pass|psk|secret|credentials?|authorization|(?:[_-]|api|access|auth|secret|private)key(?:_id|-data)?)";
/// The names that need only a blank before their value. A bare "token" or "Secret" is common in
/// messages.
const SPACED_NAME_END: &str = "(?i:password|passwd|passphrase|_pass|_key|_token|_secret)";
/// curl's flags that take `USER:PASSWORD`.
const USER_FLAG: &str = "(?:-[a-zA-Z]*[uU]|--(?:proxy-)?user)";
/// A quoted value, whose quotes are escaped in a JSON log, or else the rest of the line: nothing
/// shows where an unquoted value ends.
const VALUE: &str = r#"(?:\\*"(?:[^"\\\n]|\\.)*"|'[^'\n]*'|\S.*)"#;
/// Blanks, and the colour codes that a logger puts around a field's name.
const GAP: &str = r"(?:[ \t]|\x1b\[[0-9;]*m)*";

/// A shorter credential is not searched for elsewhere, because it would match ordinary text.
const SEARCHED_LENGTH_MIN: usize = 6;

/// Any other variable may be a credential, whatever its name.
const KEPT_VARIABLES: [&str; 5] = [
    "HOLDFAST_",
    "RUST_",
    "NO_PROXY",
    "AWS_REGION",
    "AWS_ENDPOINT",
];
/// In other annotations, kubectl and similar tools keep copies of the whole object.
const KEPT_ANNOTATIONS: [&str; 3] = [".holdfast.dev/", ".antrea.io/", ".cni.cncf.io/"];

static CREDENTIAL_NAME: LazyLock<Regex> =
    LazyLock::new(|| compile_pattern(&format!("{NAME_END}$")));
static USER_ARGUMENT: LazyLock<Regex> =
    LazyLock::new(|| compile_pattern(&format!("^{USER_FLAG}$")));

/// The forms of credentials, in the order in which they are replaced. The first group stays.
static CREDENTIAL_FORMS: LazyLock<[Regex; 14]> = LazyLock::new(|| {
    [
        // A log may end, or begin, within a key.
        r"(?s)-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*PRIVATE KEY-----|\z)",
        r"(?s)\A.*-----END [A-Z ]*PRIVATE KEY-----",
        // PEM in base64, as in a Secret or a kubeconfig.
        "LS0tLS1CRUdJTi[A-Za-z0-9+/=]*",
        // A JWT, such as a ServiceAccount's token.
        r"eyJ[A-Za-z0-9_-]+\.[A-Za-z0-9_.-]+",
        // The ID of an AWS access key.
        "A[KS]IA[A-Z0-9]{16}",
        // A URL's user and password, and its query, which may be signed.
        r#"(://)[^\s"]*(?<after>@)"#,
        r#"(://[^\s"?]*\?)[^\s"]+"#,
        r#"((?i:bearer|basic) )[^\s"]{8,}"#,
        // The value of these HTTP headers has several words.
        r"((?i:authorization|cookie): ).+",
        // An error of S3 repeats the token that it refuses.
        format!("(<[A-Za-z]*{NAME_END}(?:-[0-9]+)?>)[^<\n]+").as_str(),
        // In JSON, such as a network's configuration, the value may be on the next line.
        format!(r#"({NAME_END}"\s*:\s*\n\s*){VALUE}"#).as_str(),
        format!(r#"({NAME_END}\\*["']?{GAP}[=:]{GAP}|{SPACED_NAME_END}[ \t]+){VALUE}"#).as_str(),
        // A flag in a command line, or in a printed list of arguments.
        format!(r#"(--[a-z-]*{NAME_END}(?:[ \t]+|\\*["'], ?)){VALUE}"#).as_str(),
        format!(r#"((?:^|[\s"']){USER_FLAG}[ \t=,"'\\]*[\w.@$\\{{}}()-]*:){VALUE}"#).as_str(),
    ]
    .map(compile_pattern)
});

static URL_PASSWORD: LazyLock<Regex> =
    LazyLock::new(|| compile_pattern(r#"://[^\s"/:]*:([^\s"/]+)@"#));
static SCRIPT_CREDENTIAL: LazyLock<Regex> =
    LazyLock::new(|| compile_pattern(&format!(r#"--[a-z-]*{NAME_END}[ =]["']?([^\s"';]+)"#)));

fn compile_pattern(pattern: &str) -> Regex {
    Regex::new(pattern).expect("a valid pattern")
}

/// Replaces credentials with `REDACTED`.
pub struct Redactor {
    /// The credentials that the objects spell out.
    known: BTreeSet<String>,
}

impl Redactor {
    /// A redactor that also knows the credentials in these objects' variables and arguments.
    pub fn new<'a>(objects: impl IntoIterator<Item = &'a Value>) -> Redactor {
        let mut known = BTreeSet::new();
        for object in objects {
            find_credentials(object, &mut known);
        }

        // A log escapes the quotes and backslashes of a value.
        for value in known.clone() {
            let quoted = Value::String(value).to_string();
            known.insert(quoted[1..quoted.len() - 1].to_owned());
        }

        // `$(NAME)` only refers to another variable.
        known.retain(|value| value.len() >= SEARCHED_LENGTH_MIN && !value.starts_with("$("));
        Redactor { known }
    }

    pub fn redact_text(&self, text: &str) -> String {
        let mut text = text.to_owned();

        // Forms come first: a known value such as "password" would hide the name that they match.
        let replacement = ["${1}", REDACTED, "${after}"].concat();
        for form in &*CREDENTIAL_FORMS {
            text = form.replace_all(&text, replacement.as_str()).into_owned();
        }

        // In reverse order, a value comes before its prefixes.
        for value in self.known.iter().rev() {
            text = text.replace(value.as_str(), REDACTED);
        }

        text
    }

    pub fn redact_json(&self, value: &mut Value) {
        redact_variable(value);
        redact_annotations(value);

        match value {
            Value::String(text) => *text = self.redact_text(text),
            Value::Array(items) => {
                let mut previous = String::new();
                for item in items {
                    let word = item.as_str().unwrap_or_default().to_owned();
                    if is_credential_argument(&previous, &word) {
                        *item = REDACTED.into();
                    }
                    previous = word;
                    self.redact_json(item);
                }
            }
            Value::Object(fields) => {
                for (name, field) in fields {
                    if field.is_string() && CREDENTIAL_NAME.is_match(name) {
                        *field = REDACTED.into();
                    }
                    self.redact_json(field);
                }
            }
            _ => {}
        }
    }
}

/// Whether an argument is a flag, without its value, that takes a credential.
fn is_credential_flag(word: &str) -> bool {
    word.starts_with('-') && !word.contains('=') && CREDENTIAL_NAME.is_match(word)
}

fn is_credential_argument(previous: &str, word: &str) -> bool {
    // Other programs have a `-u` too, as in `python -u main.py`.
    is_credential_flag(previous) || (USER_ARGUMENT.is_match(previous) && word.contains(':'))
}

/// The name and the value of an environment variable, or of a probe's HTTP header.
fn read_variable(value: &Value) -> Option<(&str, &str)> {
    value["name"].as_str().zip(value["value"].as_str())
}

fn redact_variable(value: &mut Value) {
    let Some((name, _)) = read_variable(value) else {
        return;
    };

    let is_kept = KEPT_VARIABLES.iter().any(|start| name.starts_with(*start));
    if !is_kept || CREDENTIAL_NAME.is_match(name) {
        value["value"] = REDACTED.into();
    }
}

fn redact_annotations(metadata: &mut Value) {
    let Some(Value::Object(annotations)) = metadata.get_mut("annotations") else {
        return;
    };

    for (name, value) in annotations {
        // With the dot, only the domain itself and its subdomains match.
        let name = format!(".{name}");
        if !KEPT_ANNOTATIONS.iter().any(|domain| name.contains(*domain)) {
            *value = REDACTED.into();
        }
    }
}

fn find_credentials(value: &Value, found: &mut BTreeSet<String>) {
    if let Some((name, text)) = read_variable(value)
        && CREDENTIAL_NAME.is_match(name)
    {
        found.insert(text.trim().to_owned());
    }

    // Only a container's arguments are scripts. In a message, an ordinary word follows a flag.
    for field in ["command", "args"] {
        let arguments = value[field].as_array().into_iter().flatten();
        for script in arguments.filter_map(Value::as_str) {
            let flags = SCRIPT_CREDENTIAL.captures_iter(script);
            found.extend(flags.map(|flag| flag[1].to_owned()));
        }
    }

    match value {
        Value::String(word) => {
            let urls = URL_PASSWORD.captures_iter(word);
            found.extend(urls.map(|url| url[1].to_owned()));

            if let Some((flag, text)) = word.split_once('=')
                && is_credential_flag(flag)
            {
                found.insert(text.to_owned());
            }
        }
        Value::Array(items) => {
            for pair in items.windows(2) {
                if pair[0].as_str().is_some_and(is_credential_flag) {
                    found.extend(pair[1].as_str().map(str::to_owned));
                }
            }
            for item in items {
                find_credentials(item, found);
            }

            // A variable refers only to earlier ones, so this order follows a chain of references.
            for (name, text) in items.iter().rev().filter_map(read_variable) {
                if found.contains(&format!("$({name})")) {
                    found.insert(text.trim().to_owned());
                }
            }
        }
        Value::Object(fields) => {
            for field in fields.values() {
                find_credentials(field, found);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn credentials_are_recognised_by_their_form() {
        let redactor = Redactor::new([&Value::Null]);

        for (text, redacted) in [
            (
                "a\n-----BEGIN EC PRIVATE KEY-----\nxx\n-----END EC PRIVATE KEY-----\nb",
                "a\nREDACTED\nb",
            ),
            ("a\n-----BEGIN PRIVATE KEY-----\nxx\n", "a\nREDACTED"),
            ("xx\n-----END PRIVATE KEY-----\nb", "REDACTED\nb"),
            ("got LS0tLS1CRUdJTiBQUk+/==", "got REDACTED"),
            ("got eyJhbGc.eyJzdWI.c2ln-_ twice", "got REDACTED twice"),
            ("<Id>AKIA0000000000000000</Id>", "<Id>REDACTED</Id>"),
            ("http://me:p@s/s@proxy:80/a", "http://REDACTED@proxy:80/a"),
            ("https://s3/b?sig=xx failed", "https://s3/b?REDACTED failed"),
            ("sent Bearer 0123456789", "sent Bearer REDACTED"),
            (
                "AWS_SECRET_ACCESS_KEY=x/x b",
                "AWS_SECRET_ACCESS_KEY=REDACTED",
            ),
            ("cluster-token = 'x x' b", "cluster-token = REDACTED b"),
            (
                "{\"password\":\"x \\\" x\",\"b\":1}",
                "{\"password\":REDACTED,\"b\":1}",
            ),
            (
                "serve --cluster-token xx -v",
                "serve --cluster-token REDACTED",
            ),
        ] {
            assert_eq!(redactor.redact_text(text), redacted);
        }
    }

    #[test]
    fn no_part_of_a_named_credential_stays() {
        let redactor = Redactor::new([&Value::Null]);

        for text in [
            "Authorization: Token planted",
            "Authorization: AWS4-HMAC-SHA256 Credential=a/b, Signature=planted",
            "Cookie: a=b; session=planted",
            "password: Some(\"a planted\")",
            "token: Some(Secret { value: \"planted\" })",
            "passwords: {\"10.0.0.1\": \"planted\"}",
            "\x1b[3mtoken\x1b[0m\x1b[2m=\x1b[0mplanted",
            "[\"--cluster-token\", \"planted\"]",
            "<Token-0>planted</Token-0><SessionToken>planted</SessionToken>",
            "client-key-data: planted",
            "{\"k8s_auth_token\":\n \"planted\"}",
            "psk=planted",
            "authKey=planted",
            "etcd_pass=planted",
            "password: a planted",
            "TOKEN=a planted",
            "--password a planted",
            "machine a login me password planted",
            "neighbor 10.0.0.1 Password\t'a planted'",
            "auth_pass planted",
            "aws configure set aws_secret_access_key planted",
            "curl -u me:planted",
            "curl -sSume:planted",
            "curl --user='me@a.test:a planted'",
            "curl --proxy-user ${USER}:planted",
            "[\"curl\", \"-u\", \"me:planted\"]",
        ] {
            let redacted = redactor.redact_text(&format!("{text}\nnext line"));

            assert!(!redacted.contains("planted"), "{redacted}");
            assert!(redacted.ends_with("\nnext line"), "{redacted}");
        }
    }

    #[test]
    fn an_indirect_credential_is_removed_everywhere() {
        let mut pod = json!({
            "annotations": {"notholdfast.dev/copy": "planted-0"},
            "args": ["-c", "holdfast serve --cluster-token planted-1"],
            "env": [
                {"name": "HTTPS_PROXY", "value": "http://me:planted-2@proxy"},
                {"name": "OTHER", "value": "planted-3"},
                {"name": "HOLDFAST_CLUSTER_TOKEN", "value": "$(OTHER)"},
                {"name": "PASSWORD", "value": "planted\"4"},
            ],
            "message": "--cluster-token differs",
        });
        let redactor = Redactor::new([&pod]);

        redactor.redact_json(&mut pod);
        assert!(!pod.to_string().contains("planted"), "{pod:#}");
        assert_eq!(
            redactor.redact_text("planted-1 planted-2 planted-3 planted\\\"4 differs"),
            "REDACTED REDACTED REDACTED REDACTED differs"
        );
    }

    #[test]
    fn what_a_diagnosis_needs_stays() {
        let original = json!({
            "annotations": {"ipam.antrea.io/ippools": "pods"},
            "image": "holdfast:1@sha256:00",
            "command": ["sh", "-u", "-c", "date -u +%H:%M"],
            "args": ["--token-file", "/run/token", "--secrets=holdfast"],
            "env": [{"name": "HOLDFAST_KEY_FILE", "value": "/etc/tls.key"}],
            "secret": {"secretName": "holdfast-replicas"},
            "tolerations": [{"key": "a", "value": "b"}],
            "message": "the token of shop/db@lan has expired at https://[fd00::1]:7601",
        });

        let mut redacted = original.clone();
        Redactor::new([&original]).redact_json(&mut redacted);
        assert_eq!(redacted, original);
    }

    #[test]
    fn a_credential_of_a_pod_is_removed_everywhere() {
        let mut pod = json!({
            "annotations": {"example.com/copy": "planted-0"},
            "args": ["--cluster-token", "planted-1", "--password=planted-2"],
            "env": [
                {"name": "HOLDFAST_CLUSTER_TOKEN", "value": "planted-11"},
                {"name": "HTTPS_PROXY", "value": "me:planted-3@proxy"},
            ],
            "command": ["curl", "-u", "me:planted-5"],
            "data": {"password": "planted-4"},
        });
        let redactor = Redactor::new([&pod]);

        redactor.redact_json(&mut pod);
        assert!(!pod.to_string().contains("planted"), "{pod:#}");
        assert_eq!(
            redactor.redact_text("planted-1, planted-2, planted-11"),
            "REDACTED, REDACTED, REDACTED"
        );
    }
}
