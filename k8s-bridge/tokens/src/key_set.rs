//! The API server's JWKS: the public keys that verify ServiceAccount tokens.
//!
//! Signatures are verified with aws-lc-rs, which TLS already uses.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use aws_lc_rs::error::Unspecified;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, RSA_PKCS1_2048_8192_SHA256,
    RsaPublicKeyComponents, UnparsedPublicKey,
};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use holdfast_k8s_client::{FailedRequest, with_timeout};
use http::Request;
use kube::Client;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The first byte of a point on a curve that has both coordinates (SEC 1, 2.3.3).
const UNCOMPRESSED: u8 = 4;

/// An issuer and its keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct KeySet {
    issuer: String,
    keys: Vec<Key>,
}

/// A JSON Web Key (RFC 7517). Its numbers are in base64.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(tag = "alg")]
pub enum Key {
    /// An RSA key, with modulus and exponent.
    #[serde(rename = "RS256")]
    Rsa { kid: String, n: String, e: String },
    /// A point on the curve P-256.
    #[serde(rename = "ES256")]
    P256 { kid: String, x: String, y: String },
    /// A point on the curve P-384.
    #[serde(rename = "ES384")]
    P384 { kid: String, x: String, y: String },
}

impl KeySet {
    /// Fetches the keys from the API server. Keys for other algorithms, such as ES512, are skipped.
    pub async fn fetch(client: &Client) -> Result<KeySet, FailedRequest> {
        #[derive(Deserialize)]
        struct Discovery {
            issuer: String,
        }
        #[derive(Deserialize)]
        struct Published {
            keys: Vec<serde_json::Value>,
        }
        let Discovery { issuer } = get_json(client, "/.well-known/openid-configuration").await?;
        // The `jwks_uri` of the first answer may name a host outside the cluster.
        let Published { keys } = get_json(client, "/openid/v1/jwks").await?;
        Ok(KeySet {
            issuer,
            keys: keys
                .into_iter()
                .filter_map(|key| serde_json::from_value(key).ok())
                .collect(),
        })
    }

    /// Reads a file.
    pub fn load(path: &Path) -> io::Result<KeySet> {
        Ok(serde_json::from_slice(&fs::read(path)?)?)
    }

    /// Replaces a file atomically, unless it has these keys already.
    pub fn store(&self, path: &Path) -> io::Result<()> {
        if KeySet::load(path).is_ok_and(|stored| stored == *self) {
            return Ok(());
        }
        let new = path.with_extension("new");
        let mut file = File::create(&new)?;
        file.write_all(&serde_json::to_vec(self)?)?;
        file.sync_all()?;
        fs::rename(&new, path)?;
        File::open(path.with_file_name("."))?.sync_all()
    }

    /// Whether it can verify no token.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The key of this issuer with this id.
    pub fn key(&self, issuer: &str, id: &str) -> Option<&Key> {
        self.keys
            .iter()
            .find(|key| self.issuer == issuer && key.id() == id)
    }
}

impl Key {
    fn id(&self) -> &str {
        match self {
            Key::Rsa { kid, .. } | Key::P256 { kid, .. } | Key::P384 { kid, .. } => kid,
        }
    }

    /// Verifies a base64 signature of a text.
    pub fn verify(&self, signed: &str, signature: &str) -> Result<(), Unspecified> {
        let signature = decode_base64(signature)?;
        match self {
            Key::Rsa { n, e, .. } => {
                let key = RsaPublicKeyComponents {
                    n: decode_base64(n)?,
                    e: decode_base64(e)?,
                };
                key.verify(&RSA_PKCS1_2048_8192_SHA256, signed.as_bytes(), &signature)
            }
            Key::P256 { x, y, .. } => {
                UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, decode_point(x, y)?)
                    .verify(signed.as_bytes(), &signature)
            }
            Key::P384 { x, y, .. } => {
                UnparsedPublicKey::new(&ECDSA_P384_SHA384_FIXED, decode_point(x, y)?)
                    .verify(signed.as_bytes(), &signature)
            }
        }
    }
}

fn decode_point(x: &str, y: &str) -> Result<Vec<u8>, Unspecified> {
    Ok([vec![UNCOMPRESSED], decode_base64(x)?, decode_base64(y)?].concat())
}

fn decode_base64(text: &str) -> Result<Vec<u8>, Unspecified> {
    BASE64_URL_SAFE_NO_PAD.decode(text).map_err(|_| Unspecified)
}

async fn get_json<T: DeserializeOwned>(
    client: &Client,
    path: &'static str,
) -> Result<T, FailedRequest> {
    let request = Request::get(path)
        .body(Vec::new())
        .expect("the path is a constant");
    with_timeout(client.request::<T>(request))
        .await
        .map_err(|error| error.with_context(path))
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::rand::SystemRandom;
    use aws_lc_rs::signature::{
        ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, KeyPair,
    };
    use serde_json::json;

    use super::*;

    // These are from `openssl genrsa` and `openssl dgst -sha256 -sign`.
    const MODULUS: &str = "\
        1JEj9_lUOJZ7c_HezptBJCeXyc67GAdYnb_vukjnH4W65pYhshPq6Zg1ToS9CR-Z-pUk5TJvDasIiCyU6rX00eT-0LpCvcnm-FLe\
        wjBPdNFJsOAJmndCFRTa-S3Wa0QkCcrdj9k__L_JKdZefsBUJCIxUt2xrs8enThqlsmn60IuFaSQlaI7Ivlw7-mVsyxMcmb0N993\
        JLDbZDehd22kRsiBisx8GXExlD6qj5JHwIoSLLs14dBxBmr0sG4BPaPL6-ilk1CDti3QqUnE6UvELAHwhBc2eVSeB10zWRj8sl7V\
        uN-e464QSd-QIGzEgiH5uGi3xkKob7wpJQRYelaBdw";
    const SIGNATURE: &str = "\
        fKiUsO1pkK-_E7B2RSXvDSHMdGN6psmSDK_iE4n6BElIIxUSe7tcFRleZT_Kayj3IkEQN3H8uzralkYplXGA4J9qkj3oVyLXPkeZ\
        8xCuX80SVJEXnXb0jKNHoMFjcNKTZ3ZWOwsIFIZj3cXHR8uRByVCqrH9nEC7yfvKWn8YavLcaLgnp1YKBd0xp0m2GQy_Zw0522tu\
        7fN-sSZGT84m2609GG7O9HhUL5RfHLmVwmpFbwVM2SxY6DZIWCZSAiEJ8JB6noqpi5AEjj7eV4W0DebFvEx109J54_iVMTf1VeoL\
        yAQEZJsMpA-7cUgwncCHiOH_6MoAXtC_pCFIqdnRww";

    #[test]
    fn an_rsa_signature_verifies_only_its_own_text() {
        let key = json!({"use": "sig", "kty": "RSA", "kid": "a", "alg": "RS256", "n": MODULUS, "e": "AQAB"});
        let key: Key = serde_json::from_value(key).expect("a key");
        assert_eq!(key.verify("signed", SIGNATURE), Ok(()));
        assert_eq!(key.verify("forged", SIGNATURE), Err(Unspecified));
        assert_eq!(key.verify("signed", ""), Err(Unspecified));
    }

    #[test]
    fn a_signature_on_either_curve_verifies_only_its_own_text() {
        let random = SystemRandom::new();
        let encode = |bytes: &[u8]| BASE64_URL_SAFE_NO_PAD.encode(bytes);

        for (name, algorithm) in [
            ("ES256", &ECDSA_P256_SHA256_FIXED_SIGNING),
            ("ES384", &ECDSA_P384_SHA384_FIXED_SIGNING),
        ] {
            let private = EcdsaKeyPair::generate_pkcs8(algorithm, &random).expect("a key");
            let pair = EcdsaKeyPair::from_pkcs8(algorithm, private.as_ref()).expect("a key");
            let signature = encode(pair.sign(&random, b"signed").expect("signs").as_ref());

            let point = &pair.public_key().as_ref()[1..];
            let (x, y) = point.split_at(point.len() / 2);
            let key = json!({"kty": "EC", "kid": "a", "alg": name, "x": encode(x), "y": encode(y)});
            let key: Key = serde_json::from_value(key).expect(name);
            assert_eq!(key.verify("signed", &signature), Ok(()));
            assert_eq!(key.verify("forged", &signature), Err(Unspecified));
        }
    }
}
