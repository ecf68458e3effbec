//! Sets aside the data of a member that its cluster has removed.
//!
//! A disk may return after its member was replaced, and another replica may then be started on it.
//! No replica can use that data again, because a removed ID is never a member again.

use futures::future::join_all;
use tracing::warn;

use crate::config::NodeConfig;
use crate::error::Error;
use crate::network::{JoinClient, Peers, wire};
use crate::storage::data_dir::{ClusterRecord, DirLock, Identity, Marker, set_aside_removed_data};

/// Returns whether there was such data.
pub(super) async fn set_aside_if_removed(config: &NodeConfig) -> Result<bool, Error> {
    let data_dir = &config.data_dir;
    if !data_dir.is_dir() {
        return Ok(false);
    }
    let _lock = DirLock::acquire(data_dir)?;

    match Identity::load(data_dir)?.zip(ClusterRecord::load(data_dir)?) {
        Some((identity, record)) if is_removal_confirmed(config, &identity, &record).await => {
            let removal = format!(
                "{} was removed from Raft cluster {}",
                identity.name, record.cluster
            );
            Marker::Removed
                .write(data_dir, &removal)
                .map_err(Error::io("write", data_dir))?;
        }
        // A crash has interrupted the move.
        None if Marker::Removed.read(data_dir)?.is_some() => {}
        _ => return Ok(false),
    }

    let aside = set_aside_removed_data(data_dir)?;
    warn!(path = %aside.display(), "the data directory was that of a removed member; set it aside to start empty");
    Ok(true)
}

/// Whether a majority of the initial members are in the data's cluster and do not know its ID.
///
/// One of them alone may lag behind the addition of that ID. And without a majority, even obsolete
/// data must stay: if all replicas were empty, they would bootstrap a new cluster.
async fn is_removal_confirmed(
    config: &NodeConfig,
    identity: &Identity,
    record: &ClusterRecord,
) -> bool {
    let peers = Peers::new(config.connect.clone(), config.timings.connect);
    let client = JoinClient {
        peers,
        token: config.cluster_token.clone(),
        timings: config.timings.clone(),
    };
    let others = config
        .initial_members
        .iter()
        .filter(|(name, _)| *name != config.name);
    let answers = join_all(others.map(|(_, address)| client.identify(address))).await;

    let of_cluster = answers
        .into_iter()
        .flatten()
        .filter(|answer| answer.cluster == record.cluster.0);
    let memberships =
        of_cluster.filter_map(|answer| wire::decode_membership(&answer.membership).ok());
    let confirmations = memberships
        .filter(|it| it.log_id().is_some() && it.membership().get_node(&identity.node).is_none())
        .count();

    confirmations > config.initial_members.len() / 2
}
