//! Reads an OPEN whose parameters have the extended lengths of RFC 9072, which netgauze lacks.

use netgauze_bgp_pkt::BgpMessage;
use netgauze_bgp_pkt::open::BgpOpenMessage;

use super::error::Error;

/// The header, and the fields before the length of the parameters.
const FIXED_LENGTH: usize = 28;
const CAPABILITIES: u8 = 2;
/// No capability that the speaker reads is longer, and a plain OPEN could not hold one that is.
const CAPABILITY_LENGTH_MAX: u8 = 253;

/// Gives each capability to `parse_plain` in a plain OPEN of its own. Returns `None` if the message
/// is not in this format, which includes that its lengths are wrong.
pub fn parse(
    message: &[u8],
    parse_plain: impl Fn(&[u8]) -> Result<BgpMessage, Error>,
) -> Result<Option<BgpOpenMessage>, Error> {
    let Some(capabilities) = list_capabilities(message) else {
        return Ok(None);
    };

    let parse_with = |parameters: &[u8]| {
        let length = u8::try_from(parameters.len()).expect("longer capabilities are skipped");
        let mut plain = [&message[..FIXED_LENGTH], &[length], parameters].concat();
        let total = u16::try_from(plain.len()).expect("it is shorter than the message");
        plain[16..18].copy_from_slice(&total.to_be_bytes());
        match parse_plain(&plain)? {
            BgpMessage::Open(open) => Ok::<_, Error>(open),
            _ => Err(Error::Length(total)),
        }
    };

    let mut parameters = Vec::new();
    for capability in capabilities {
        if let Ok(length @ ..=CAPABILITY_LENGTH_MAX) = u8::try_from(capability.len()) {
            let open = parse_with(&[&[CAPABILITIES, length], capability].concat())?;
            parameters.extend_from_slice(open.params());
        }
    }

    let bare = parse_with(&[])?;
    let open = BgpOpenMessage::new(bare.my_as(), bare.hold_time(), bare.bgp_id(), parameters);
    Ok(Some(open))
}

/// Each capability with its code and its length.
fn list_capabilities(message: &[u8]) -> Option<Vec<&[u8]>> {
    let [1..=255, 255, high, low, parameters @ ..] = message.get(FIXED_LENGTH..)? else {
        return None;
    };
    let mut parameters =
        Some(parameters).filter(|it| it.len() == usize::from(u16::from_be_bytes([*high, *low])))?;

    let mut capabilities = Vec::new();
    while !parameters.is_empty() {
        let (&[kind, high, low], rest) = parameters.split_first_chunk()?;
        let mut value;
        (value, parameters) = rest.split_at_checked(u16::from_be_bytes([high, low]).into())?;

        while kind == CAPABILITIES && !value.is_empty() {
            let capability;
            (capability, value) = value.split_at_checked(2 + usize::from(*value.get(1)?))?;
            capabilities.push(capability);
        }
    }
    Some(capabilities)
}
