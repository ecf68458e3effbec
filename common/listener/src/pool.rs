//! Open connections by client, and the choice of the one to close when there are too many.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::time::Instant;

/// Clients with up to this many connections rank alike. Otherwise a flood of one connection from
/// each of many addresses would push out an agent, which has two.
const SMALL_CLIENT_CONNECTIONS: usize = 8;

/// Closes a connection.
pub trait Close: Send + Sync {
    fn close(&self);
}

pub struct Connection {
    pub accepted: Instant,
    pub socket: Arc<dyn Close>,
}

/// Connections by ID. IDs increase in the order of acceptance.
pub struct Pool<Client> {
    all: BTreeMap<u64, (Client, Connection)>,
    by_client: BTreeMap<Client, BTreeSet<u64>>,
}

impl<Client: Clone + Ord> Pool<Client> {
    pub fn new() -> Self {
        Pool {
            all: BTreeMap::new(),
            by_client: BTreeMap::new(),
        }
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn contains(&self, id: u64) -> bool {
        self.all.contains_key(&id)
    }

    pub fn insert(&mut self, id: u64, client: Client, connection: Connection) {
        self.by_client.entry(client.clone()).or_default().insert(id);
        self.all.insert(id, (client, connection));
    }

    pub fn remove(&mut self, id: u64) -> Option<(Client, Connection)> {
        let (client, connection) = self.all.remove(&id)?;
        let ids = self.by_client.get_mut(&client)?;
        ids.remove(&id);
        if ids.is_empty() {
            self.by_client.remove(&client);
        }
        Some((client, connection))
    }

    /// Closes a connection, and returns its client.
    pub fn close(&mut self, id: u64) -> Option<Client> {
        let (client, connection) = self.remove(id)?;
        connection.socket.close();
        Some(client)
    }

    pub fn oldest(&self) -> Option<(u64, Instant)> {
        self.all
            .first_key_value()
            .map(|(id, (_, connection))| (*id, connection.accepted))
    }

    /// Closes the oldest connection of the client that has the most.
    pub fn close_oldest_of_largest(&mut self) -> Option<Client> {
        let (_, id) = self
            .by_client
            .values()
            .map(|ids| {
                (
                    ids.len().max(SMALL_CLIENT_CONNECTIONS),
                    Reverse(ids.first().copied()),
                )
            })
            .max()?;
        self.close(id.0?)
    }

    /// Closes the newest connection of the client that has the most.
    pub fn close_newest_of_largest(&mut self) -> Option<Client> {
        let (_, id) = self
            .by_client
            .values()
            .map(|ids| (ids.len().max(SMALL_CLIENT_CONNECTIONS), ids.last().copied()))
            .max()?;
        self.close(id?)
    }
}
