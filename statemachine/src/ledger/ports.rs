//! `PutPorts` (`spec/30-port-certificates.md`).

use std::net::IpAddr;

use super::Ledger;
use super::rejections::check_at_most;
use crate::outcome::{Outcome, Rejection};
use crate::ports::{PortsRow, PutPorts};

impl Ledger {
    /// Replaces the row of each listed IP: R30.2, R30.3.
    pub(super) fn put_ports(&mut self, put: &PutPorts) -> Result<Outcome, Rejection> {
        let rows = put.ips.iter().filter_map(|(_, row)| row.as_ref());
        let items = rows.map(PortsRow::count_items).sum();
        check_at_most("ips", put.ips.len(), PutPorts::IPS_MAX, "addresses")?;
        check_at_most("ips", items, PutPorts::ITEMS_MAX, "runs and blocks")?;

        for (address, row) in &put.ips {
            self.set_ports(*address, row.clone());
        }
        Ok(Outcome::default())
    }

    /// Another cluster may have given the ports to other Pods: R30.5.
    pub(super) fn void_port_certificates(&mut self) {
        let addresses: Vec<IpAddr> = self.tables().ports().keys().copied().collect();
        for address in addresses {
            self.set_ports(address, Some(PortsRow::default()));
        }
    }

    fn set_ports(&mut self, address: IpAddr, row: Option<PortsRow>) {
        if self.tables().ports().get(&address) == row.as_ref() {
            return;
        }

        match row {
            Some(row) => self.put(address, row),
            None => _ = self.remove::<PortsRow>(&address),
        }
    }
}
