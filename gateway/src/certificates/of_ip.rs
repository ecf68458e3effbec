//! The port certificates of one egress IP.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;

use holdfast_api::ports::{CELL_DEPTH, PODS_BLOCK, SPARE_BLOCK, SourcePorts, list_cells};
use holdfast_api::v1::PortAudit;
use holdfast_statemachine::Name;
use holdfast_statemachine::ports::PortsRow;
use rangemap::{RangeMap, RangeSet};
use tracing::info;

/// So many Pods that start after a failover find a spare block.
const NEW_PODS_MIN: usize = 128;
/// The most cells of a spare block, which are 63 ports.
const SPARE_CELLS_MAX: u32 = 8;

/// The hash of a Pod's UID. A certificate outlasts the Pod's IP, which a reboot changes.
type Owner = u64;

/// A Pod as the log names it.
#[derive(Clone, Default)]
pub struct PodName {
    pub uid: Name,
    /// `NAMESPACE/NAME`, if that is known.
    pub name: Option<String>,
}

impl PodName {
    fn hash(&self) -> Owner {
        hash_uid(&self.uid)
    }

    /// The manual shows how to search these lines.
    pub fn log_ports(&self, address: IpAddr, protocols: &str, ports: &str) {
        let pod = self.name.as_deref().unwrap_or_default();
        info!(%address, %ports, %protocols, %pod, uid = %self.uid, "a Pod's source ports have changed");
    }
}

fn hash_uid(uid: &str) -> Owner {
    xxhash_rust::xxh3::xxh3_64(uid.as_bytes())
}

fn contains_block(outer: u32, inner: u32) -> bool {
    let [outer, inner] = [outer, inner].map(list_cells);
    outer.start <= inner.start && inner.end <= outer.end
}

fn is_spare(block: u32) -> bool {
    block != 0 && contains_block(SPARE_BLOCK, block)
}

/// A Pod IP that uses the egress IP.
pub struct Member {
    pub pod: PodName,
    /// Its block, and the one that it had before any division. 0 is none.
    pub block: u32,
    pub first_block: u32,
    /// The certified block in its route.
    pub granted: u32,
}

#[derive(Default)]
pub struct IpCertificates {
    pub members: BTreeMap<IpAddr, Member>,
    /// The cells without any UDP flow, on which no host may open one.
    clean: RangeSet<u32>,
    /// The block that has no flows but its owner's. They are disjoint from each other and from
    /// `clean`.
    certified: BTreeMap<Owner, u32>,
    /// The certificates that every later leader is sure to find. Only those may be used.
    stored: BTreeMap<Owner, u32>,
    /// For each cell, the serial of the last change in who may use it. An audit of older routes says
    /// nothing about the cell.
    changed: RangeMap<u32, u64>,
    /// The members that may lack a certificate, and those whose route may lack theirs.
    needy: BTreeSet<IpAddr>,
    ungranted: BTreeSet<IpAddr>,
    /// Whether its host may not know all flows, and whether the members of that moment are served.
    needs_spares: bool,
    has_spares: bool,
    /// Whether [`IpCertificates::to_row`] has changed.
    pub is_unstored: bool,
}

impl IpCertificates {
    pub fn from_row(row: &PortsRow) -> IpCertificates {
        let runs = row.clean.iter().filter(|(start, end)| start < end);
        let certified = row.certified.iter();
        let certified: BTreeMap<_, _> = certified
            .map(|(owner, block)| (*owner, u32::from(*block)))
            .collect();

        IpCertificates {
            clean: runs
                .map(|(start, end)| (*start).into()..(*end).into())
                .collect(),
            stored: certified.clone(),
            certified,
            ..IpCertificates::default()
        }
    }

    pub fn to_row(&self) -> PortsRow {
        let narrow = |number: u32| u16::try_from(number).expect("cells and blocks have 14 bits");
        let runs = self.clean.iter();
        let certified = self.certified.iter();

        PortsRow {
            clean: runs
                .map(|run| (narrow(run.start), narrow(run.end)))
                .collect(),
            certified: certified
                .map(|(owner, block)| (*owner, narrow(*block)))
                .collect(),
        }
    }

    pub fn is_blank(&self) -> bool {
        self.clean.is_empty() && self.certified.is_empty()
    }

    pub fn is_clean(&self, block: u32) -> bool {
        block != 0 && self.clean.gaps(&list_cells(block)).next().is_none()
    }

    /// Forgets all that is known of the ports.
    pub fn void(&mut self, serial: u64) {
        self.clean.clear();
        self.certified.clear();
        self.changed.insert(list_cells(1), serial);
        self.review_all_members();
    }

    /// Records that the IP has no flows.
    pub fn clean_all(&mut self, serial: u64) {
        self.void(serial);
        self.clean.extend([PODS_BLOCK, SPARE_BLOCK].map(list_cells));
    }

    /// Takes over a certificate that the host has from an earlier leader.
    pub fn adopt(&mut self, uid: &str, block: u32) {
        if SourcePorts::of(block).is_some() {
            self.certified.insert(hash_uid(uid), block);
            self.is_unstored = true;
        }
    }

    pub fn review_all_members(&mut self) {
        self.needy.extend(self.members.keys());
        self.ungranted.extend(self.members.keys());
        self.is_unstored = true;
    }

    pub fn add_member(&mut self, address: IpAddr, pod: PodName, block: u32, serial: u64) {
        let member = Member {
            pod,
            block,
            first_block: block,
            granted: 0,
        };
        self.members.insert(address, member);

        self.record_change(block, serial);
        self.needy.insert(address);
        self.ungranted.insert(address);
    }

    /// The half that the Pod loses has its flows, and so is not clean.
    pub fn halve_block(&mut self, address: IpAddr, half: u32, serial: u64) {
        let Some(member) = self.members.get_mut(&address) else {
            return;
        };
        let whole = std::mem::replace(&mut member.block, half);

        if let Some(certified) = self.certified.get_mut(&member.pod.hash())
            && *certified == whole
        {
            *certified = half;
            self.is_unstored = true;
        }
        self.record_change(whole, serial);
        self.ungranted.insert(address);
    }

    /// The certificate stays until the next audit, because the Pod may return with another IP.
    pub fn remove_member(&mut self, address: IpAddr, serial: u64) -> Option<Member> {
        let member = self.members.remove(&address)?;
        self.record_change(member.block, serial);
        self.record_change(self.find_certificate(&member.pod), serial);
        Some(member)
    }

    fn record_change(&mut self, block: u32, serial: u64) {
        if block != 0 {
            self.changed.insert(list_cells(block), serial);
        }
    }

    pub fn find_certificate(&self, pod: &PodName) -> u32 {
        let certified = self.certified.get(&pod.hash());
        certified.copied().unwrap_or(0)
    }

    /// The members that have no UDP ports while the host listens.
    pub fn list_uncertified(&self) -> impl Iterator<Item = (IpAddr, &Member)> {
        let members = self.members.iter().map(|(address, it)| (*address, it));
        members.filter(|(_, member)| member.granted == 0 && self.find_certificate(&member.pod) == 0)
    }

    pub fn set_needs_spares(&mut self, needs_spares: bool) {
        if needs_spares && !self.needs_spares {
            self.needy.extend(self.members.keys());
            self.has_spares = false;
        }
        self.needs_spares = needs_spares;
    }

    /// Certifies the clean blocks of the members that have no certificate. If the host needs
    /// spares, the others get one.
    pub fn certify_needy(&mut self) {
        let mut unserved = Vec::new();
        for address in std::mem::take(&mut self.needy) {
            let Some(member) = self.members.get(&address) else {
                continue;
            };
            if self.find_certificate(&member.pod) != 0 {
                continue;
            }

            if self.is_clean(member.block) {
                self.certify(address, member.block);
            } else if self.needs_spares {
                unserved.push((member.block == 0, address));
            }
        }

        // Pods beyond the first 1,024 come last, and leave some for those that will start.
        let has_members = !self.members.is_empty();
        let is_first_round = self.needs_spares && has_members && !self.has_spares;
        self.has_spares |= is_first_round;
        unserved.sort_unstable();

        let mut room = self.count_spare_cells();
        let demand = unserved.len() + NEW_PODS_MIN;
        let cells_each = u32::try_from(room / demand).unwrap_or(u32::MAX);
        let size = 1 << cells_each.clamp(1, SPARE_CELLS_MAX).ilog2();

        for (lacks_block, address) in unserved {
            if is_first_round && lacks_block && room <= NEW_PODS_MIN {
                break;
            }
            if self.find_certificate(&self.members[&address].pod) != 0 {
                continue;
            }
            let Some(spare) = self.find_spare(size).or_else(|| self.find_spare(1)) else {
                break;
            };

            room -= list_cells(spare).len();
            self.certify(address, spare);
        }
    }

    fn count_spare_cells(&self) -> usize {
        let runs = self.clean.overlapping(list_cells(SPARE_BLOCK));
        runs.map(ExactSizeIterator::len).sum()
    }

    /// The first clean spare block of so many cells.
    fn find_spare(&self, size: u32) -> Option<u32> {
        let mut runs = self.clean.overlapping(list_cells(SPARE_BLOCK));
        runs.find_map(|run| {
            let first = run.start.next_multiple_of(size);
            (first + size <= run.end).then_some(((1 << CELL_DEPTH) + first) / size)
        })
    }

    fn certify(&mut self, address: IpAddr, block: u32) {
        self.clean.remove(list_cells(block));
        self.certified
            .insert(self.members[&address].pod.hash(), block);
        self.ungranted.insert(address);
        self.is_unstored = true;
    }

    /// Learns from a host that knows all flows, and so needs no spares. Returns whether it must get
    /// `serial`, and audit again.
    pub fn apply_audit(&mut self, audit: &PortAudit, serial: u64) -> bool {
        let before = self.to_row();
        let mut has_revoked = self.revoke_foreign_blocks(serial);

        let mut doubtful: RangeSet<u32> = list_contested(&audit.contested).collect();
        let recent = self.changed.iter().filter(|(_, at)| **at > audit.serial);
        doubtful.extend(recent.map(|(cells, _)| cells.clone()));
        doubtful.extend(self.certified.values().copied().map(list_cells));

        for (address, block) in self.list_uncertified_with_blocks() {
            // A Pod with two IPs has only one certificate.
            let other = self.find_certificate(&self.members[&address].pod);
            if (other == 0 || is_spare(other)) && !doubtful.overlaps(&list_cells(block)) {
                self.certify(address, block);
                self.record_change(other, serial);
                has_revoked |= other != 0;
            }

            // The audit has ignored the owner's own flows.
            doubtful.insert(list_cells(block));
        }

        for all in [PODS_BLOCK, SPARE_BLOCK].map(list_cells) {
            self.clean.extend(doubtful.gaps(&all));
        }
        self.is_unstored |= self.to_row() != before;
        has_revoked
    }

    fn list_uncertified_with_blocks(&self) -> Vec<(IpAddr, u32)> {
        let others = self.members.iter().filter(|(_, member)| {
            member.block != 0 && self.find_certificate(&member.pod) != member.block
        });
        others
            .map(|(address, member)| (*address, member.block))
            .collect()
    }

    /// Revokes each certificate that is neither a member's block nor its spare. Returns whether a
    /// member has lost one.
    fn revoke_foreign_blocks(&mut self, serial: u64) -> bool {
        let own: BTreeSet<(Owner, u32)> = self
            .members
            .values()
            .flat_map(|member| {
                let spare = Some(self.find_certificate(&member.pod)).filter(|it| is_spare(*it));
                [member.block, spare.unwrap_or(0)].map(|block| (member.pod.hash(), block))
            })
            .collect();
        let revoked: BTreeMap<Owner, u32> = self
            .certified
            .extract_if(.., |owner, block| !own.contains(&(*owner, *block)))
            .collect();

        // A member may use its block until the host has its next route.
        let mut has_member_lost = false;
        for (address, member) in &self.members {
            if let Some(block) = revoked.get(&member.pod.hash()) {
                self.changed.insert(list_cells(*block), serial);
                self.ungranted.insert(*address);
                self.needy.insert(*address);
                has_member_lost = true;
            }
        }
        has_member_lost
    }

    /// Until the outcome is known, the ledger may have either row.
    pub fn record_proposal(&mut self) {
        let certified = &self.certified;
        self.stored.retain(|owner, stored| {
            let Some(&block) = certified.get(owner) else {
                return false;
            };
            contains_block(std::mem::replace(stored, block), block)
        });
        self.is_unstored = false;
    }

    pub fn record_commit(&mut self, row: &PortsRow) {
        self.stored = IpCertificates::from_row(row).stored;
    }

    /// Gives the members the certificates that are stored. Returns those whose route changes.
    pub fn grant_stored(&mut self, egress_ip: IpAddr) -> Vec<IpAddr> {
        let mut changed = Vec::new();
        self.ungranted.retain(|address| {
            let Some(member) = self.members.get_mut(address) else {
                return false;
            };

            let owner = member.pod.hash();
            let certified = self.certified.get(&owner).copied().unwrap_or(0);
            let stored = self.stored.get(&owner);
            let is_stored = stored.is_some_and(|stored| contains_block(*stored, certified));
            let usable = if is_stored { certified } else { 0 };

            let before = std::mem::replace(&mut member.granted, usable);
            if before != usable {
                changed.push(*address);
                let is_own = |block| {
                    block == 0 || (member.block != 0 && contains_block(block, member.block))
                };
                if let Some(ports) = SourcePorts::of(usable).filter(|_| !is_own(usable)) {
                    member.pod.log_ports(egress_ip, "udp", &ports.to_string());
                } else if !is_own(before) {
                    member.pod.log_ports(egress_ip, "udp", "none");
                }
            }
            usable != certified
        });
        changed
    }
}

/// The cells whose bits are set.
fn list_contested(bitmap: &[u8]) -> impl Iterator<Item = Range<u32>> {
    let bytes = (0..1 << CELL_DEPTH).step_by(8).zip(bitmap);
    bytes.flat_map(|(first, byte): (u32, _)| {
        let bits = (0..8).filter(move |bit| byte >> bit & 1 == 1);
        bits.map(move |bit| first + bit..first + bit + 1)
    })
}
