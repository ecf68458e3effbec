//! An endpoint and its connection.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tonic::transport::{Channel, Endpoint};

use super::access::Access;
use super::error::ClientError;
use crate::host::{EndpointUrl, HostPort};

/// A silent connection is pinged after this time, and closed if no answer comes for as long again.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct Target {
    /// The endpoint as given.
    pub name: String,
    pub address: HostPort,
    /// Whether its last call got a response, even an error.
    pub is_responsive: AtomicBool,
    endpoint: Endpoint,
    channels: Mutex<Channels>,
}

#[derive(Debug)]
struct Channels {
    own: Option<Channel>,
    borrowed: Weak<Channel>,
}

impl Target {
    pub fn new(name: &str, access: &Access) -> Result<Target, ClientError> {
        let bad = || ClientError::Endpoint {
            endpoint: name.to_owned(),
        };
        let EndpointUrl {
            address, needs_tls, ..
        } = name.parse().map_err(|_| bad())?;
        if needs_tls && access.credentials.is_none() {
            let allowed = "https only with a CA bundle (--certificate-authority)".to_owned();
            return Err(ClientError::Invalid {
                field: "endpoints".to_owned(),
                value: name.to_owned(),
                allowed,
            });
        }
        // TLS is below the channel, so its scheme is always http.
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|_| bad())?
            .connect_timeout(access.open_timeout())
            .tcp_nodelay(true)
            .http2_keep_alive_interval(access.ping_after.unwrap_or(KEEP_ALIVE))
            .keep_alive_timeout(KEEP_ALIVE)
            .keep_alive_while_idle(true);
        let channels = Mutex::new(Channels {
            own: Some(access.channel(&endpoint)),
            borrowed: Weak::new(),
        });
        Ok(Target {
            name: name.to_owned(),
            address,
            is_responsive: AtomicBool::new(false),
            endpoint,
            channels,
        })
    }

    pub fn channel(&self, access: &Access) -> Channel {
        let Channels { own, borrowed } = &mut *self.channels.lock();
        let own = || {
            own.get_or_insert_with(|| access.channel(&self.endpoint))
                .clone()
        };
        borrowed.upgrade().map_or_else(own, Arc::unwrap_or_clone)
    }

    pub fn borrow_channel(&self, channel: &Arc<Channel>) {
        let channels = Channels {
            own: None,
            borrowed: Arc::downgrade(channel),
        };
        *self.channels.lock() = channels;
    }
}
