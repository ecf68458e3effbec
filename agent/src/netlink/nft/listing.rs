//! A table as text, for the golden rule sets. Rules are listed expression by expression, like
//! `nft --debug=netlink`.

use std::fmt;

use netlink_packet_core::{Nla, NlasIterator, Parseable};
use netlink_packet_netfilter::nftables::{ExpressionAttribute, Expressions, ListAttribute};

use super::rule::Rule;
use super::table::{SetKind, Table, Value};
use crate::netlink::ip::from_octets;

/// Every expression uses the first register, so the listing omits it.
const NOISE: [&str; 5] = [
    "SourceRegister(Reg1), ",
    "DestinationRegister(Reg1), ",
    ", DestinationRegister(Reg1)",
    "DestinationRegister(Verdict), ",
    "\"",
];

fn format_expression(expression: &Expressions) -> String {
    if let Expressions::Other {
        expression_type,
        attributes,
    } = expression
    {
        let attributes = attributes.iter().map(|attribute| {
            let mut value = vec![0; attribute.value_len()];
            attribute.emit_value(&mut value);
            if expression_type == "dynset" && attribute.kind() == 1 {
                return String::from_utf8_lossy(&value).replace('\0', "");
            }
            format!(
                "{}={}",
                attribute.kind(),
                value
                    .iter()
                    .fold(0, |sum, byte| sum << 8 | u64::from(*byte))
            )
        });
        return format!(
            "{expression_type}({})",
            attributes.collect::<Vec<_>>().join(", ")
        );
    }
    let text = NOISE.iter().fold(format!("{expression:?}"), |text, noise| {
        text.replace(noise, "")
    });
    text.replace("([", "(")
        .replace("])", ")")
        .replace("Other(0)", "Drop")
        .replace("Other(1)", "Accept")
}

fn format_rule(rule: &Rule) -> String {
    let mut expressions = Vec::new();
    for element in NlasIterator::new(&rule.expressions[..]) {
        let element = ListAttribute::<ExpressionAttribute>::parse(&element.expect("an attribute"));
        let Ok(ListAttribute::Element(attributes)) = element else {
            panic!("{element:?} is no expression");
        };

        for attribute in attributes {
            if let ExpressionAttribute::Data(data) = attribute {
                expressions.push(format_expression(&data));
            }
        }
    }
    expressions.join(" ")
}

fn format_key(kind: SetKind, key: &[u8]) -> String {
    let format_address = |octets| from_octets(octets).expect("an address").to_string();

    match key.split_last_chunk() {
        Some((address, group)) if kind == SetKind::Grouped => {
            format!(
                "{} . {:#x}",
                format_address(address),
                u32::from_ne_bytes(*group)
            )
        }
        _ => format_address(key),
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "table {:?} {}", self.id.0, self.id.1)?;
        for (name, set) in &self.sets {
            writeln!(f, "  set {name} {:?}", set.kind)?;
            for (key, value) in &set.elements {
                let key = format_key(set.kind, key);
                match value {
                    Value::None => writeln!(f, "    {key}")?,
                    value => writeln!(f, "    {key} {value:?}")?,
                }
            }
        }
        for (name, chain) in &self.chains {
            writeln!(
                f,
                "  chain {name}{}",
                chain.comment().map_or_default(|hook| format!(" {hook}"))
            )?;
            for rule in &chain.rules {
                writeln!(f, "    {}", format_rule(rule))?;
            }
        }
        Ok(())
    }
}
