//! Encodes set elements and comments as netlink attributes.

use netlink_packet_netfilter::nftables::{
    DataAttribute, ListAttribute, SetElementAttribute, SetElementFlags, SetElementList,
    SetElementMessage, Verdict,
};

use super::rule::{timeout_millis, verdict_data};
use super::table::{TableId, Value};

/// Without elements it means all of the set's.
pub(super) fn element_list_message(
    id: TableId,
    set: &str,
    elements: &[ListAttribute<SetElementAttribute>],
) -> SetElementMessage {
    let mut attributes = vec![
        SetElementList::Table(id.name()),
        SetElementList::Set(set.to_owned()),
    ];
    attributes.extend((!elements.is_empty()).then(|| SetElementList::Elements(elements.to_vec())));
    SetElementMessage { attributes }
}

pub(super) fn encode_element(key: &[u8], value: &Value) -> ListAttribute<SetElementAttribute> {
    let key = SetElementAttribute::Key(DataAttribute::Value(key.to_vec()));
    let value = match value {
        Value::None => return ListAttribute::Element(vec![key]),
        Value::End => SetElementAttribute::Flags(SetElementFlags::IntervalEnd),
        Value::Data(data) => SetElementAttribute::Data(DataAttribute::Value(data.clone())),
        Value::Goto(chain) => SetElementAttribute::Data(verdict_data(Verdict::Goto, Some(chain))),
        Value::Comment(text) => SetElementAttribute::UserData(encode_comment(text)),
        Value::Timeout(time) => SetElementAttribute::Timeout(timeout_millis(*time)),
    };
    ListAttribute::Element(vec![key, value])
}

pub(super) fn encode_comment(text: &str) -> Vec<u8> {
    [
        &[0, u8::try_from(text.len() + 1).expect("comments are short")],
        text.as_bytes(),
        &[0],
    ]
    .concat()
}
