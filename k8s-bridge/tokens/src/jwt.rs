//! The JWT claims (RFC 7519) of a ServiceAccount token that is bound to a Node.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use jiff::Timestamp;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::user::{AUDIENCE, TokenUser};

/// The allowed clock skew between a replica and the API server. The API server allows the same.
const LEEWAY_SECONDS: i64 = 60;

/// A token that is bound to a Node. Nothing in it may be trusted before its signature is verified.
pub struct Jwt<'a> {
    /// The text that was signed.
    pub signed: &'a str,
    /// The signature in base64.
    pub signature: &'a str,
    header: Header,
    claims: Claims,
}

/// The field `alg` is not read. The key alone determines the algorithm, so a forger cannot choose a
/// weaker one.
#[derive(Deserialize)]
struct Header {
    kid: String,
}

#[derive(Deserialize)]
struct Claims {
    iss: String,
    sub: String,
    aud: Audience,
    exp: i64,
    nbf: i64,
    #[serde(rename = "kubernetes.io")]
    bound: Bound,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Audience {
    One(String),
    Several(Vec<String>),
}

#[derive(Deserialize)]
struct Bound {
    namespace: String,
    node: Node,
    pod: Option<Pod>,
}

#[derive(Deserialize)]
struct Pod {
    uid: Option<String>,
}

#[derive(Deserialize)]
struct Node {
    name: String,
    uid: Option<String>,
}

impl<'a> Jwt<'a> {
    /// Parses a token. `None` if it is not a JWT that names a Node.
    pub fn parse(token: &'a str) -> Option<Jwt<'a>> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        Some(Jwt {
            signed,
            signature,
            header: decode(header)?,
            claims: decode(claims)?,
        })
    }

    /// The `iss` claim.
    pub fn issuer(&self) -> &str {
        &self.claims.iss
    }

    /// The ID of the signing key.
    pub fn key_id(&self) -> &str {
        &self.header.kid
    }

    /// When it was issued, in seconds since the Unix epoch. Kubernetes makes a token valid at once.
    pub fn issued(&self) -> i64 {
        self.claims.nbf
    }

    /// Its user, with the groups into which the API server puts every ServiceAccount.
    pub fn user(&self) -> TokenUser {
        let Bound {
            namespace,
            node,
            pod,
        } = &self.claims.bound;
        let groups = vec![
            "system:serviceaccounts".to_owned(),
            format!("system:serviceaccounts:{namespace}"),
            "system:authenticated".to_owned(),
        ];
        TokenUser {
            name: self.claims.sub.clone(),
            groups,
            node: Some(node.name.clone()),
            node_uid: node.uid.clone(),
            pod_uid: pod.as_ref().and_then(|pod| pod.uid.clone()),
        }
    }

    /// The reason why the audience or validity period rules the token out. The signature is not
    /// checked.
    pub fn rejection_reason(&self, now: Timestamp) -> Option<&'static str> {
        let is_meant = match &self.claims.aud {
            Audience::One(audience) => audience == AUDIENCE,
            Audience::Several(all) => all.iter().any(|audience| audience == AUDIENCE),
        };
        if !is_meant {
            Some("the token's audience is not holdfast")
        } else if self.claims.exp <= now.as_second() - LEEWAY_SECONDS {
            Some("the token has expired")
        } else if self.claims.nbf > now.as_second() + LEEWAY_SECONDS {
            Some("the token is not valid yet")
        } else {
            None
        }
    }
}

/// Decodes the header or the claims of a token.
pub(super) fn decode<T: DeserializeOwned>(part: &str) -> Option<T> {
    serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}
