//! Any text as what a CNI plugin reads: its configuration and variables, resolv.conf, and its
//! agent's messages.

#![no_main]

use holdfast_cni::{Add, AttachmentId, Call, Command, Dns, Ipam, Record};
use serde_json::Value;

libfuzzer_sys::fuzz_target!(|text: &str| {
    let (container, interface) = text.split_once(':').unwrap_or((text, "eth0"));
    drop(AttachmentId::new(container, interface));
    Dns::default().add(text);
    drop(serde_json::from_str::<Add>(text));
    drop(serde_json::from_str::<Record>(text));
    let Ok(list) = serde_json::from_str::<Value>(text) else {
        return;
    };
    // The seeds are configuration lists, of which a runtime passes each plugin its own part.
    for config in list["plugins"]
        .as_array()
        .into_iter()
        .flatten()
        .chain([&list])
    {
        drop(Ipam::read(&config["ipam"]));
        let call = Call {
            command: Command::Add,
            version: "1.1.0",
            config: config.clone(),
        };
        drop(call.previous_addresses("eth0"));
    }
});
