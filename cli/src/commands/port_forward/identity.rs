//! Client credentials for `--kubernetes`: the CA bundle, and a certificate or a ServiceAccount
//! token.
//!
//! The kubeconfig's own credentials are never sent to a replica, which could use them to
//! impersonate the user.

use std::collections::BTreeMap;
use std::path::PathBuf;

use futures::future::join_all;
use holdfast_api::tls::{Credentials, PemText};
use holdfast_k8s_tokens::AUDIENCE;
use k8s_openapi::ByteString;
use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::{ConfigMap, Secret, ServiceAccount};
use kube::api::PostParams;
use kube::{Api, Client};

use super::super::names::Namespaced;
use super::errors::{ROLES, api_error, is_forbidden, role_binding_remedy};
use crate::commands::certs::bundle::{AUTHORITIES, CA_CONFIG_MAP, CERTIFICATE, KEY, SECRET_PREFIX};
use crate::failure::Failure;

/// The requested token lifetime. A watch presents the token again when it reconnects.
const TOKEN_LIFETIME_SECONDS: i64 = 12 * 60 * 60;

/// The certificate of this Secret, or of the highest role whose Secret the user may read.
pub async fn fetch_client_certificate(
    client: &Client,
    namespace: &str,
    secret: Option<&str>,
) -> Result<Credentials, Failure> {
    let secrets = Api::<Secret>::namespaced(client.clone(), namespace);
    let names = secret.map_or_else(
        || ROLES.map(|role| format!("{SECRET_PREFIX}{role}")).to_vec(),
        |it| vec![it.to_owned()],
    );
    let answers = join_all(names.iter().map(|name| secrets.get_opt(name))).await;
    let mut forbidden = Vec::new();
    let mut missing = Vec::new();
    for (name, answer) in names.iter().zip(answers) {
        match answer {
            Ok(Some(secret)) => {
                return credentials_from_secret(&format!("Secret {namespace}/{name}"), secret);
            }
            Ok(None) => missing.push(name.as_str()),
            Err(error) if is_forbidden(&error) => forbidden.push(name.as_str()),
            Err(error) => return Err(api_error(&format!("Secret {name}"), &error, "")),
        }
    }
    let missing = (!missing.is_empty()).then(|| {
        let missing = missing.join(" or ");
        format!("Secret {missing} not found; the CronJob {namespace}/holdfast-certs creates one for each --user")
    });
    let forbidden = (!forbidden.is_empty()).then(|| {
        format!(
            "you may not read the Secret {}; {}",
            forbidden.join(" or "),
            role_binding_remedy(namespace)
        )
    });
    let why: Vec<String> = missing.into_iter().chain(forbidden).collect();
    Err(Failure::Refused(format!(
        "no client certificate in namespace {namespace}: {}",
        why.join("; ")
    )))
}

fn credentials_from_secret(from: &str, secret: Secret) -> Result<Credentials, Failure> {
    let mut data = secret.data.unwrap_or_default();
    let own = (
        take_pem(&mut data, from, CERTIFICATE)?,
        take_pem(&mut data, from, KEY)?,
    );
    let authorities = take_pem(&mut data, from, AUTHORITIES)?;
    Credentials::of(authorities, Some(own)).map_err(|error| Failure::Refused(error.to_string()))
}

fn take_pem(
    data: &mut BTreeMap<String, ByteString>,
    from: &str,
    key: &str,
) -> Result<PemText, Failure> {
    let text = data
        .remove(key)
        .ok_or_else(|| Failure::Refused(format!("{from} has no {key}")))?;
    Ok(PemText {
        path: PathBuf::from(format!("{from}, {key}")),
        text: text.0,
    })
}

/// The published CA bundle, for clients that authenticate with a token.
pub async fn fetch_ca_bundle(client: &Client, namespace: &str) -> Result<Credentials, Failure> {
    let maps = Api::<ConfigMap>::namespaced(client.clone(), namespace);
    let from = format!("ConfigMap {namespace}/{CA_CONFIG_MAP}");
    let map = maps
        .get_opt(CA_CONFIG_MAP)
        .await
        .map_err(|error| api_error(&from, &error, &role_binding_remedy(namespace)))?;
    let text = map.and_then(|map| map.data?.remove(AUTHORITIES)).ok_or_else(|| {
        Failure::Refused(format!(
            "CA bundle {AUTHORITIES} not found in {from}: create it with \
             `kubectl -n {namespace} create job renew --from=cronjob/holdfast-certs`, or pass --certificate-authority"
        ))
    })?;
    let authorities = PemText {
        path: PathBuf::from(from),
        text: text.into_bytes(),
    };
    Credentials::of(authorities, None).map_err(|error| Failure::Refused(error.to_string()))
}

/// Requests a ServiceAccount token whose only audience is Holdfast.
pub async fn request_token(client: &Client, account: &Namespaced) -> Result<String, Failure> {
    let Namespaced { namespace, name } = account;
    let accounts = Api::<ServiceAccount>::namespaced(client.clone(), namespace);
    let spec = TokenRequestSpec {
        audiences: Some(vec![AUDIENCE.to_owned()]),
        expiration_seconds: Some(TOKEN_LIFETIME_SECONDS),
        ..TokenRequestSpec::default()
    };
    let request = TokenRequest {
        spec: Some(spec),
        ..TokenRequest::default()
    };
    let what = format!("a token of the ServiceAccount {namespace}/{name}");
    let remedy = format!(
        "a cluster administrator can grant the permission: kubectl create role NAME -n {namespace} --verb=create \
         --resource=serviceaccounts/token --resource-name={name}, and a RoleBinding"
    );
    let given = accounts
        .create_token_request(name, &PostParams::default(), &request)
        .await;
    let given = given.map_err(|error| api_error(&what, &error, &remedy))?;
    let token = given
        .status
        .and_then(|status| status.token)
        .filter(|token| !token.is_empty());
    token.ok_or_else(|| Failure::Refused(format!("{what}: the API server returned no token")))
}
