//! The port certificates: `spec/30-port-certificates.md`.

use holdfast_statemachine::Outcome;
use holdfast_statemachine::ports::PutPorts;

use super::outcome::malformed;
use super::{Model, Verdict};

impl Model {
    /// R30.2, R30.3
    pub(super) fn put_ports(&mut self, put: &PutPorts) -> Verdict {
        let rows = put.ips.iter().flat_map(|(_, row)| row);
        let items: usize = rows.map(|row| row.clean.len() + row.certified.len()).sum();
        if put.ips.len() > 256 || items > 16_384 {
            return Err(malformed("ips"));
        }

        for (address, row) in put.ips.clone() {
            self.ports.remove(&address);
            self.ports.extend(row.map(|row| (address, row)));
        }
        Ok(Outcome::default())
    }
}
