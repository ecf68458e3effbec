//! Converts commands to and from the messages of `LedgerExtension`.

use holdfast_api::v1;
use holdfast_k8s_translate::duration;
use holdfast_statemachine::command::{Owner, PeerSource};
use holdfast_statemachine::floating::Float;
use holdfast_statemachine::set_aside::PodIdentity;
use holdfast_statemachine::{Action, Name};

use super::command::parse_duration;
use super::fields::{parse_required, required};
use super::invalid::{Invalid, Within};
use super::message::Wire;

/// Converts any command that a client may send.
pub fn encode_command(action: &Action) -> v1::ExtendedCommand {
    let mut message = v1::ExtendedCommand::default();
    if let Action::Float(float) = action {
        message.put_floating_pod = Some(encode_float(float));
        return message;
    }

    message.command = Some(action.to_message());
    if let Action::PutPool { options, .. } = action
        && options.peer_source != PeerSource::default()
    {
        options
            .peer_source
            .name()
            .clone_into(&mut message.peer_source);
    }
    message
}

/// The inverse of [`encode_command`].
pub fn parse_command(message: v1::ExtendedCommand) -> Result<Action, Invalid> {
    let action = match (message.command, message.put_floating_pod) {
        (None, Some(pod)) => Action::Float(parse_float(pod).within("put_floating_pod")?),
        (command, None) => Action::from_message(required("command", command)?)?,
        (Some(_), Some(_)) => {
            let allowed = "either command or put_floating_pod";
            return Err(Invalid::new("put_floating_pod", "set", allowed));
        }
    };

    if message.peer_source.is_empty() {
        return Ok(action);
    }
    add_peer_source(action, &message.peer_source)
}

fn add_peer_source(mut action: Action, text: &str) -> Result<Action, Invalid> {
    let invalid = |allowed| Invalid::new("peer_source", text, allowed);
    let peer_source = [PeerSource::PodIp, PeerSource::FloatingIp]
        .into_iter()
        .find(|source| source.name() == text)
        .ok_or_else(|| invalid("pod-ip or floating-ip"))?;

    let Action::PutPool { options, .. } = &mut action else {
        return Err(invalid("empty, unless the command declares a pool"));
    };
    options.peer_source = peer_source;
    Ok(action)
}

fn encode_float(float: &Float) -> v1::PutFloatingPod {
    let mut message = v1::PutFloatingPod {
        pod: Some(Owner::Pod(float.pod.clone()).to_message()),
        pools: float.pools.to_message(),
        addresses: float.addresses.to_message(),
        node: float.node.to_message(),
        pod_ips: float.pod_ips.to_message(),
        sandbox: float.sandbox.to_message(),
        ..v1::PutFloatingPod::default()
    };

    if let Some(identity) = &float.identity {
        message.identity = Some(identity.name.to_message());
        message.retention = duration::format(identity.retention);
    }
    message
}

fn parse_float(message: v1::PutFloatingPod) -> Result<Float, Invalid> {
    let Owner::Pod(pod) = parse_required(message.pod).within("pod")? else {
        return Err(Invalid::new("pod.namespace", "", "a value"));
    };

    let mut float = Float {
        pod,
        pools: Wire::from_message(message.pools).within("pools")?,
        addresses: Wire::from_message(message.addresses).within("addresses")?,
        node: Wire::from_message(message.node).within("node")?,
        pod_ips: Wire::from_message(message.pod_ips).within("pod_ips")?,
        sandbox: Wire::from_message(message.sandbox).within("sandbox")?,
        ..Float::default()
    };

    if let Some(identity) = message.identity {
        let name = Name::from_message(identity).within("identity")?;
        let retention = parse_duration("retention", message.retention)?;
        float.identity = Some(PodIdentity::new(name, retention));
    }
    Ok(float)
}
