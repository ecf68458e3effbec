//! Any bytes as a reply of the kernel, and as an ARP or NDP packet.

#![no_main]

use holdfast_announce::frame;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    drop(holdfast_agent::parse_netlink_reply(bytes));
    std::hint::black_box((frame::arp_sender(bytes), frame::advertiser(bytes)));
});
