//! Signs the agents' ServiceAccount tokens, as the API server does for a Pod on a Node.

use anyhow::{Result, anyhow};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use crate::objects::{node_name, node_uid};

pub const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";
/// The user of all agents.
pub const USER: &str = "system:serviceaccount:holdfast:holdfast-agent";
const KEY_ID: &str = "fleet";

pub struct Issuer {
    /// The private key, which is made for one run.
    pub pkcs8: Vec<u8>,
    key: EcdsaKeyPair,
}

impl Issuer {
    pub fn new() -> Result<Issuer> {
        let pkcs8 =
            EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new());
        Issuer::of(
            pkcs8
                .map_err(|_| anyhow!("cannot generate a key"))?
                .as_ref()
                .to_vec(),
        )
    }

    pub fn of(pkcs8: Vec<u8>) -> Result<Issuer> {
        let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &pkcs8);
        Ok(Issuer {
            key: key.map_err(|why| anyhow!("cannot read the key: {why}"))?,
            pkcs8,
        })
    }

    /// The JWKS.
    pub fn key_set(&self) -> Value {
        // The point follows a byte that names its form.
        let (x, y) = self.key.public_key().as_ref()[1..].split_at(32);
        let [x, y] = [x, y].map(|number| BASE64_URL_SAFE_NO_PAD.encode(number));
        json!({"keys": [{"use": "sig", "kty": "EC", "kid": KEY_ID, "crv": "P-256", "alg": "ES256", "x": x, "y": y}]})
    }

    /// The token of a Node's agent, for a day.
    pub fn token(&self, node: u32) -> Result<String> {
        let now = jiff::Timestamp::now().as_second();
        let claims = json!({
            "iss": ISSUER, "sub": USER, "aud": ["holdfast"], "iat": now, "nbf": now, "exp": now + 86_400,
            "jti": format!("70ce0000-0000-4000-8000-{node:012}"),
            "kubernetes.io": {
                "namespace": "holdfast",
                "node": {"name": node_name(node), "uid": node_uid(node)},
                "pod": {"name": format!("agent-{node:05}"), "uid": format!("a9e00000-0000-4000-8000-{node:012}")},
                "serviceaccount": {"name": "holdfast-agent", "uid": "5e000000-0000-4000-8000-000000000000"},
            },
        });
        let parts = [json!({"alg": "ES256", "kid": KEY_ID}), claims];
        let signed = parts
            .map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let signature = self
            .key
            .sign(&SystemRandom::new(), signed.as_bytes())
            .map_err(|_| anyhow!("cannot sign"))?;
        Ok(format!(
            "{signed}.{}",
            BASE64_URL_SAFE_NO_PAD.encode(signature)
        ))
    }
}
