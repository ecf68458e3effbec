// Each block is a scope, so that equal names do not clash. `surface.txt` has the types that are generated from protobuf.
const _: () = {
    use holdfast::{server, traces, wire};
};
const _: () = {
    use holdfast::server::{
        Census, GRACE, Gateway, GatewayOptions, Kubernetes, LEASE_MAX, LedgerStats, Replica,
        Security, ServeError, Waiters, access, lost_pod_addresses, raise_open_files, serve,
    };
};
const _: () = {
    use holdfast::server::access::{Bindings, BindingsError, Caller, Guard, Role};
};
const _: () = {
    use holdfast::traces::Exporter;
};
const _: () = {
    use holdfast::wire::{
        Invalid, Subject, Wire, Within, address, host_and_port, name, name_or_empty, required,
    };
};
const _: () = {
    use holdfast::wire::answer::{declared, holder, result, subject, wait, waiting};
};
const _: () = {
    use holdfast::wire::change::{cause, message};
};
const _: () = {
    use holdfast::wire::words::{
        COUNT_MAX, count, counted, interface_of, kind_and_name, phases, retention, run, short_id,
        time,
    };
};
const _: () = {
    use holdfast_announce::{Frame, Lan};
};
const _: () = {
    use holdfast_announce::frame::{
        advertiser, announcement, arp_sender, claim, probe, solicitation,
    };
};
const _: () = {
    use holdfast_announce::probe::{Hosts, probe};
};
const _: () = {
    use holdfast_announce::suspects::{Evidence, Suspects};
};
const _: () = {
    use holdfast_api::{
        Access, Client, ClientError, FAILURE_TYPE_URL, FILE_DESCRIPTOR_SET, failure, refused,
        status, timestamp,
    };
};
const _: () = {
    use holdfast_api::client::{
        ANY_SNAPSHOT_HEADER, Access, CLUSTER_HEADER, Client, ClientError, DryRun, Watch,
        never_sent, with_causes,
    };
};
const _: () = {
    use holdfast_api::connection::{Connect, Connection, Hosts, WINDOW_BYTES, open};
};
const _: () = {
    use holdfast_api::escape::{exposition, line, lines};
};
const _: () = {
    use holdfast_api::gateway::{
        HAND_OVER_LIFETIME, HAND_OVER_MAX, LONG_LEASE, LONG_RESTART_LEASE, NO_POD_INTERFACE,
        PORT_DEPTH_MAX, REPORT_BYTES_MAX, SHARED_BLOCK, SMALL_HAND_OVER_MAX, SourcePorts,
        derive_key, digest_mapping, digest_route, is_in_block, is_live, limit_hand_overs,
    };
};
const _: () = {
    use holdfast_api::host::{BadHost, EndpointUrl, Host, HostPort};
};
const _: () = {
    use holdfast_api::pace::{IPAM_HEARTBEAT, Pace, ipam_pause, reconnect_pause};
};
const _: () = {
    use holdfast_api::sandbox::{NODE_NAME_TAKEN, container_id, renamed};
};
const _: () = {
    use holdfast_api::tls::{
        CertificateFault, CredentialError, CredentialFiles, Credentials, Identity, KeyPairFiles,
        PemText,
    };
};
const _: () = {
    use holdfast_api::topology::{PARTS, Parts, split, spread};
};
const _: () = {
    use holdfast_backoff::ExponentialBackoff;
};
const _: () = {
    use holdfast_bridge::{
        FieldProblem, Place, Problem, cause, crds, import, key, lane, manifests, metrics, objects,
        preflight, reasons, report, status, text, tokens, trace, translate,
    };
};
const _: () = {
    use holdfast_bridge::crds::{
        ADDRESS_LENGTH_MAX, CIDR_LENGTH_MAX, EGRESS_ITEMS_MAX, GROUPS, LABEL, MADE_BY, NAMES,
        RANGES_MAX, STANDALONE, all_definitions, definitions, yaml,
    };
};
const _: () = {
    use holdfast_bridge::gateway::{
        Balance, BgpPeer, ByDestination, Cluster, ClusterNode, GatewayView, NotListed, Notice,
        Overlaps, Password, PodAddress, PodSelection, Realisation, Realised, Rule, RunningPod,
        Selection, SpeakerConfig, Steering, TrafficFault, Update, bandwidth, steering,
    };
};
const _: () = {
    use holdfast_bridge::gateway::cilium::{
        Blocker, as_policy, compute_gateway_update, find_selected_node, find_unused_egresses,
        has_policy_egresses, plan_egresses,
    };
};
const _: () = {
    use holdfast_bridge::import::{Holder, Plan, Request, apply, checked_range, plan};
};
const _: () = {
    use holdfast_bridge::ledger::{Gap, Ledger, Outcomes, Unproposed};
};
const _: () = {
    use holdfast_bridge::manifests::{
        FILE_MAX, Manifests, PARSED_MAX, Placed, Strictness, read, read_text,
    };
};
const _: () = {
    use holdfast_bridge::metrics::{Load, Metrics};
};
const _: () = {
    use holdfast_bridge::objects::{
        AppliedTo, Bandwidth, Egress, EgressSpec, ExternalIpPool, ExternalIpPoolSpec,
        FIELD_MANAGER, IpPool, IpPoolSpec, IpRange, Kind, LabelSelector, LabelSelectorRequirement,
        Manager, Namespace, Network, Node, NodeAddress, NodeCondition, NodeSpec, NodeStatus,
        Object, ObjectMeta, ObjectRef, Ordinals, OwnerReference, Pod, PodIp, PodSpec, PodStatus,
        PodTemplate, StatefulSet, StatefulSetSpec, StatefulSetStatus, SubnetInfo, Taint,
        TemplateMeta,
    };
};
const _: () = {
    use holdfast_bridge::objects::key::Key;
};
const _: () = {
    use holdfast_bridge::objects::lane::Lane;
};
const _: () = {
    use holdfast_bridge::objects::network::{
        IPAM_TYPE, NETWORK_STATUS, NETWORKS, Network, NetworkSpec, Selection, ShownAddress,
        main_plugin,
    };
};
const _: () = {
    use holdfast_bridge::objects::text::{to_json, to_yaml};
};
const _: () = {
    use holdfast_bridge::pods::{
        FloatingIpState, FloatingState, NodeProblems, PodView, ResolvedPod, Unserved, runtime_uid,
    };
};
const _: () = {
    use holdfast_bridge::preflight::{Check, Finding, Plan, Storage, predict, preflight};
};
const _: () = {
    use holdfast_bridge::reasons::{ConditionReason, ConditionType, EventReason, Urgency};
};
const _: () = {
    use holdfast_bridge::report::{
        Backlog, Failures, LaneState, PassedOver, Phase, Report, State, Watch,
    };
};
const _: () = {
    use holdfast_bridge::self_repair::{Member, VolumeRepair};
};
const _: () = {
    use holdfast_bridge::session::{DataVolume, ExtraOptions, Mode, Options, Unfit, run, run_with};
};
const _: () = {
    use holdfast_bridge::session::group_lease::{
        DURATION, GroupLease, Holder, NAME, NAMESPACE, RENEWAL, is_readable, serving,
    };
};
const _: () = {
    use holdfast_bridge::status::{
        Awaited, Condition, EgressAddress, EgressStatus, Exported, ExternalIpPoolStatus, Holdfast,
        IpAddressState, IpPoolStatus, List, ListedAddress, ListedPod, Metadata, Observed, Owner,
        PodOwner, Realisation, Realisations, Realised, Refusal, ReservationStatus, ReservedBlock,
        RetainedOrdinals, STATUS_MAX, ShownRevision, SpecDiff, StatefulSetOwner, Times, Usage,
        Whole, addresses_were_chosen, awaited, chosen_address_was_removed, compare, complete,
        cut_message, cut_to_size, drop_replaced_choices, egress_spec, egress_status,
        external_ip_pool_spec, external_ip_pool_status, ip_pool_spec, ip_pool_status, is_newer,
        is_newer_in, is_up_to_date, json_bytes, lacks_only_pruned_count, left_out, list,
        listed_items, loses_pods, pool_changed, pool_entries, pruned_count, put_selected_pods,
        realised_status, refuse, reservation_status, shows_reservation, spec_is_not_written,
        steered, time_of,
    };
};
const _: () = {
    use holdfast_bridge::tokens::{AUDIENCE, NodeTokens, TokenUser, Tokens, Verdict};
};
const _: () = {
    use holdfast_bridge::trace::Trace;
};
const _: () = {
    use holdfast_bridge::translate::{
        Accepted, Extension, Plan, PodWish, Remains, Surroundings, Translated, Warning, check,
        declared, deletions, egress_selectors, gone, member, named_and_used, names_others, plan,
        pod_is_gone, pod_wish, pod_wish_among, remains, served_networks, shared_with, translate,
        translate_among, translate_over,
    };
};
const _: () = {
    use holdfast_bridge::translate::annotations::{
        ALLOWED_POOLS, BALANCE, CAPACITY, CONTIGUOUS, COOL_DOWN, DELETE_IN_USE, DESTINATIONS,
        DESTINATIONS_MAX, EXCLUDE, EXCLUDED_DESTINATIONS, FIXED, Fault, HEADROOM, IMPORT,
        NAME_ALLOWED, NAMESPACES, POOLS, QUOTA, ROUTER_ID, SELECTOR_MAX, STATIC_NODE, STRICT,
        WHEN_DELETED, WHEN_SCALED, capacity, contiguous, cool_down, exclude, fixed, headroom,
        is_object_name, is_read, names, namespaces, pools, quota, router_id, strict, when_deleted,
        when_scaled,
    };
};
const _: () = {
    use holdfast_bridge::translate::duration::{ALLOWED, LONGEST, format, parse};
};
const _: () = {
    use holdfast_cli::{command, main};
};
const _: () = {
    use holdfast_cni::{
        Add, Address, AttachmentId, Call, Code, Command, Conflict, Directory, Dns, Error, Ipam,
        MESSAGE_MAX, Pod, Record, Route, VERSIONS, has_namespace, needs_gateway, run, variable,
    };
};
const _: () = {
    use holdfast_egress::{
        Event, Gateway, GatewayOptions, Hello, LEASE_MAX, LeaderMessages, Responses, Term,
        TermEvent, engine, may_serve_agents, record, simulates_large_cluster,
    };
};
const _: () = {
    use holdfast_egress::engine::{
        Coordinator, Input, Metrics, NO_WITNESS_LABEL, Output, Placements, Proposal, Renewer, Rows,
        StreamOutput, Turn,
    };
};
const _: () = {
    use holdfast_k8s_client::{
        AbsenceCheck, Absent, Availability, Backoff, CiliumPolicies, Egresses, ExternalIpPools,
        FailedRequest, IpPools, IpamClaims, Live, Namespaces, Networks, Nodes, OptionalResource,
        PAUSE_MAX, Pods, REQUEST_TIMEOUT, RequestError, StatefulSets, Watchable, Watched, cause,
        is_mirror_pod, is_newer, is_served, list_all, or_absent, pause, with_timeout,
    };
};
const _: () = {
    use holdfast_k8s_import::{Holder, Plan, Request, apply, checked_range, plan};
};
const _: () = {
    use holdfast_k8s_manifests::{
        FILE_MAX, Manifests, PARSED_MAX, Placed, Strictness, read, read_text,
    };
};
const _: () = {
    use holdfast_k8s_objects::{
        AppliedTo, Bandwidth, CiliumPolicy, Egress, EgressSpec, ExternalIpPool, ExternalIpPoolSpec,
        FIELD_MANAGER, FLOATING_IP_GATE, IpPool, IpPoolSpec, IpRange, IpamClaim, IpamClaimSpec,
        IpamClaimStatus, Kind, LabelSelector, LabelSelectorRequirement, Manager, Namespace,
        Network, Node, NodeAddress, NodeCondition, NodeSpec, NodeStatus, Object, ObjectMeta,
        ObjectRef, Ordinals, OwnerReference, POD_NAME_LABEL, Pod, PodIp, PodProgress, PodSpec,
        PodStatus, PodTemplate, StatefulSet, StatefulSetSpec, StatefulSetStatus, SubnetInfo, Taint,
        TemplateMeta, reference_from_json, reference_with_kind,
    };
};
const _: () = {
    use holdfast_k8s_objects::cilium::{
        CiliumGateway, CiliumPolicy, CiliumPolicySpec, EGRESS_PREFIX, policy_name,
    };
};
const _: () = {
    use holdfast_k8s_objects::crds::{
        ADDRESS_LENGTH_MAX, CIDR_LENGTH_MAX, EGRESS_ITEMS_MAX, GROUPS, LABEL, MADE_BY, NAMES,
        RANGES_MAX, STANDALONE, all_definitions, definitions, openapi_schema, yaml,
    };
};
const _: () = {
    use holdfast_k8s_objects::crds::bgp_policy::{
        API_VERSION, BGP_PORT, DEFINITION, GROUP, KIND, PLURAL, RESTART_SECONDS, VERSION,
    };
};
const _: () = {
    use holdfast_k8s_objects::key::Key;
};
const _: () = {
    use holdfast_k8s_objects::lane::Lane;
};
const _: () = {
    use holdfast_k8s_objects::launcher::{Launcher, MIGRATION_LABEL};
};
const _: () = {
    use holdfast_k8s_objects::network::{
        DEFAULT_NETWORK, IPAM_TYPE, NETWORK_STATUS, NETWORKS, Network, NetworkSpec,
        ReportedAddress, Selection, ShownAddress, main_plugin, selects_networks,
    };
};
const _: () = {
    use holdfast_k8s_objects::opaque_fields::OpaqueFields;
};
const _: () = {
    use holdfast_k8s_objects::problem::{
        FieldProblem, Place, Problem, did_you_mean, push_field, push_index, to_truncated_json,
    };
};
const _: () = {
    use holdfast_k8s_objects::reasons::{
        ConditionReason, ConditionType, EventPriority, EventReason, Urgency,
    };
};
const _: () = {
    use holdfast_k8s_objects::spelling::closest_match;
};
const _: () = {
    use holdfast_k8s_objects::static_pod::{hash, runtime_uid, uid};
};
const _: () = {
    use holdfast_k8s_objects::steering::{Balance, Steering, default_routes};
};
const _: () = {
    use holdfast_k8s_objects::text::{to_json, to_yaml};
};
const _: () = {
    use holdfast_k8s_preflight::{
        Bypass, Check, CniSettings, Finding, Plan, Storage, check_claim, describe_checks,
        find_cilium_bypass, find_terminating_claims, predict, preflight,
    };
};
const _: () = {
    use holdfast_k8s_preflight::antrea_controller::{
        AGENT_GATES, AntreaConfig, AntreaController, CONFIG, CONTROLLER_GATES, Component,
        ConfigError, NAMESPACE,
    };
};
const _: () = {
    use holdfast_k8s_preflight::group_lease::{
        DURATION, Holder, NAME, NAMESPACE, REPLICA_ANNOTATION, serving,
    };
};
const _: () = {
    use holdfast_k8s_preflight::pod_ranges::{PodRange, list_calico_ranges, list_cilium_ranges};
};
const _: () = {
    use holdfast_k8s_selection::{
        ByDestination, Overlaps, PodAddress, PodSelection, Rule, RunningPod, Selection,
        is_floating_owner,
    };
};
const _: () = {
    use holdfast_k8s_status::{
        Awaited, Condition, EgressAddress, EgressStatus, Exported, ExternalIpPoolStatus, Holdfast,
        IpAddressState, IpPoolStatus, LedgerRevision, List, ListedAddress, ListedPod, Metadata,
        Observed, Owner, PodOwner, Realisation, Realisations, Realised, Refusal, ReservationStatus,
        ReservedBlock, RetainedOrdinals, STATUS_MAX, ShownRevision, SpecDiff, StatefulSetOwner,
        Times, TrafficFault, Usage, Whole, addresses_were_chosen, awaited,
        chosen_address_was_removed, claim_status, compare, complete, count_ineligible_nodes,
        cut_message, cut_to_size, differs_only_in_pruned_count, drop_replaced_choices,
        egress_annotations, egress_spec, egress_status, external_ip_pool_spec,
        external_ip_pool_status, ip_pool_spec, ip_pool_status, is_claim_unallocated, is_newer,
        is_newer_in, is_up_to_date, json_bytes, lacks_only_pruned_count, left_out, list,
        listed_items, loses_pods, pool_annotations, pool_changed, pool_entries, pruned_count,
        put_duplicate, put_egress_ready, put_selected_pods, realised_status, refuse,
        reservation_status, shows_reservation, spec_is_not_written, steered, time_of,
        warn_of_floating_pods, warn_of_pod_range,
    };
};
const _: () = {
    use holdfast_k8s_tokens::{AUDIENCE, NodeTokens, TokenUser, Tokens, Verdict};
};
const _: () = {
    use holdfast_k8s_translate::{
        Accepted, CiliumRequest, ClaimReference, Extension, ObjectLookup, Plan, PodRequest,
        PodWish, Remains, Surroundings, Translated, Warning, check, check_egress_limits,
        check_range_count, declared, deletions, egress_selectors, find_claimed_interface,
        find_ordinal, find_unclaimed_interface, gone, is_claim_with_addresses,
        is_launcher_of_claim, is_managed_policy, list_claim_names, member, named_and_used,
        names_others, needs_namespace, parse_cilium_request, parse_identity, parse_selector,
        parse_steering_leniently, plan, plan_floating_pods, plan_with_existing_reservations,
        pod_is_gone, pod_request, pod_request_with_networks, pod_wish, pod_wish_among, remains,
        requests_address, served_networks, shared_with, split_pod_name, translate, translate_among,
        translate_over,
    };
};
const _: () = {
    use holdfast_k8s_translate::annotations::{
        ALLOCATION_ORDER, ALLOWED_POOLS, BALANCE, CAPACITY, CONTIGUOUS, COOL_DOWN, DELETE_IN_USE,
        DESTINATIONS, DESTINATIONS_MAX, EGRESS_IP, EXCLUDE, EXCLUDED_DESTINATIONS,
        EXTERNAL_IP_POOL, FIRST_FLOATING_IPS, FIXED, FLOATING, FLOATING_IPS, FLOATING_POOLS, Fault,
        HEADROOM, HOSTED_SINCE, IDENTITY, IDENTITY_LABELS, IMPORT, NAME_ALLOWED, NAMESPACES,
        PEER_SOURCE, POOLS, QUOTA, RECORD, ROUTER_ID, SELECTOR_MAX, SOURCE_PORTS, STATIC_NODE,
        STRICT, WHEN_DELETED, WHEN_SCALED, capacity, contiguous, cool_down, exclude, fixed,
        headroom, is_object_name, is_read, names, namespaces, pools, quota, router_id, strict,
        when_deleted, when_scaled,
    };
};
const _: () = {
    use holdfast_k8s_translate::duration::{ALLOWED, LONGEST, format, parse};
};
const _: () = {
    use holdfast_k8s_translate::floating::{
        format_first_ips, format_ips, is_requested, list_requested_pools, locate_pod,
        merge_by_family, read_first_ips, translate_pod,
    };
};
const _: () = {
    use holdfast_k8s_translate::record::{Record, Slot, format, list_preferences, parse};
};
const _: () = {
    use holdfast_listener::{
        Accept, Limits, Listener, Socket, Ticket, bind_tcp, raise_open_files, serve_http,
    };
};
const _: () = {
    use holdfast_node::{
        Check, FloatingOptions, GatewayOptions, Installation, Options, Replicas, Task, cleanup,
        parse_netlink_reply, remove_networks, run, run_with_floating_options, simulated,
    };
};
const _: () = {
    use holdfast_raft::{
        Build, ClusterId, Connect, Connection, Contents, EphemeralStorage, Error, FirstFormat,
        Fitness, FreeSpace, HeldBack, Limits, LogWrites, MemberChange, MemberError, MemberId,
        MemberRepair, MemberStatus, Metrics, Node, NodeConfig, NodeId, PeerService, Phase,
        ProposeError, Proposed, ReadError, Remains, RepairRound, Role, RulesStatus, Segment,
        SnapshotPolicy, StartOptions, Status, Summary, Timings, Traces, applied_index,
    };
};
const _: () = {
    use holdfast_raft::log::{LogStore, Segment};
};
const _: () = {
    use holdfast_raft::state_machine::StateMachine;
};
const _: () = {
    use holdfast_raft::types::{ClusterId, Member, NodeId, Proposal, Reply, SnapshotFile};
};
const _: () = {
    use holdfast_server::Error;
};
const _: () = {
    use holdfast_server::archive::{ArchiveError, Archiver, Folder, Location, Options, Progress};
};
const _: () = {
    use holdfast_server::auth::{Bindings, BindingsError, Caller, Guard, Role};
};
const _: () = {
    use holdfast_server::bridge::Bridge;
};
const _: () = {
    use holdfast_server::config::{Config, Flags, Mode, Seed, member_name};
};
const _: () = {
    use holdfast_server::grpc::{
        Census, GRACE, Gateway, GatewayOptions, Kubernetes, LEASE_MAX, LedgerStats, Replica,
        Security, ServeError, Waiters, access, lost_pod_addresses, raise_open_files, serve,
    };
};
const _: () = {
    use holdfast_server::kubeconfig::Kubeconfig;
};
const _: () = {
    use holdfast_server::logging::{Format, start};
};
const _: () = {
    use holdfast_server::path::{BadPath, checked};
};
const _: () = {
    use holdfast_server::serve::{Signals, run};
};
const _: () = {
    use holdfast_server::traces::Exporter;
};
const _: () = {
    use holdfast_server::version::{COMMIT, LONG, describe_build, read_commit, set_commit};
};
const _: () = {
    use holdfast_server::wire::{
        Invalid, Subject, Wire, Within, address, encode_command, host_and_port, name,
        name_or_empty, parse_command, required,
    };
};
const _: () = {
    use holdfast_server::wire::answer::{declared, holder, result, subject, wait, waiting};
};
const _: () = {
    use holdfast_server::wire::change::{cause, message};
};
const _: () = {
    use holdfast_server::wire::words::{
        COUNT_MAX, count, counted, interface_of, kind_and_name, list_ineligible_reasons, phases,
        retention, run, short_id, time,
    };
};
const _: () = {
    use holdfast_statemachine::{
        Action, Adopt, Applied, BadSelector, Barred, Cause, Change, Command, Conflict, DryRun,
        Entry, Event, Family, Held, Key, Ledger, Millis, Mode, Name, Outcome, PoolId, PoolKind,
        Range, Rejection, Revision, Row, Rules, Scheduler, Source, Store, StoreError,
        TIME_STEP_MAX, Tables, TimeNote, Waiting, Withheld, snapshot,
    };
};
const _: () = {
    use holdfast_statemachine::address::{BadAddress, Family, Range, number, offset, parse};
};
const _: () = {
    use holdfast_statemachine::address_user::{AddressUser, NamedAddresses, UserKind, Withhold};
};
const _: () = {
    use holdfast_statemachine::adopt::{
        Adopt, AdoptItem, AdoptedBy, Conflict, ConflictReason, Mode,
    };
};
const _: () = {
    use holdfast_statemachine::attachment::{
        AgentRow, Attach, AttachClaim, AttachmentId, AttachmentRow, Decline, DeleteAgent, Detach,
        InterfaceAddress, PutAgent,
    };
};
const _: () = {
    use holdfast_statemachine::change::{Cause, Change, Event, MoveReason};
};
const _: () = {
    use holdfast_statemachine::codec::{
        CodecError, HEADER_BYTES, Kind, PAYLOAD_BYTES_MAX, decode, encode, encode_into,
        frame_bytes, newer,
    };
};
const _: () = {
    use holdfast_statemachine::command::{
        CAPACITY_MAX, Contiguity, DeleteEgress, DeleteNode, DeletePool, Drain, EgressItem,
        Extended, Fence, Gone, Grant, Kubelet, Labels, LosePod, ObjectId, Observe, Observed,
        Operator, Owner, OwnerRef, PeerSource, Pin, PodOwner, PoolOptions, PutEgress, PutNode,
        PutPool, PutSettings, RaiseRules, RangeSpec, Rebalance, ReleaseGrant, ReleaseReservation,
        ReleaseRetained, Requirement, Reserve, ReserveSpec, Retention, Selector, Source,
        StatefulSetId, Subnet, Sweep, Tenants, Undrain, Unpin,
    };
};
const _: () = {
    use holdfast_statemachine::floating::{
        Float, FloatingIp, FloatingRow, LABEL, Obstacle, PER_NODE_MAX,
    };
};
const _: () = {
    use holdfast_statemachine::free_space::{FreeSpace, Own, Pass, Run};
};
const _: () = {
    use holdfast_statemachine::kinds::{Key, Kind, Row, Tables};
};
const _: () = {
    use holdfast_statemachine::ledger::{
        Applied, BadRow, Block, Held, Holding, Ledger, Needed, RecordVerdict, TIME_STEP_MAX, Usage,
        Violation, blocks,
    };
};
const _: () = {
    use holdfast_statemachine::outcome::{
        Granted, Ineligible, Move, Need, Note, Outcome, PoolRoom, Rejection, Waiting,
    };
};
const _: () = {
    use holdfast_statemachine::owner_kind::{
        EgressOwner, POLICY_PREFIX, ReservationOwner, name_floating_owner, parse_floating_owner,
    };
};
const _: () = {
    use holdfast_statemachine::packed::{Pack, PackedMap, Packer, Unpacker};
};
const _: () = {
    use holdfast_statemachine::pool_spec::{
        family, gateway, network, network_and_broadcast, usable, usable_in,
    };
};
const _: () = {
    use holdfast_statemachine::remembered::{
        ConfirmedRow, DisplacedRow, PER_NAMESPACE_MAX, RememberedRow,
    };
};
const _: () = {
    use holdfast_statemachine::row::{
        AdoptionRow, AgentRow, AllocationOrder, AttachmentRow, BoundPod, Clock, ConfirmedRow,
        CoolingRow, CreationKey, DisplacedRow, EgressItemRow, EgressRest, EgressRow, EgressSpread,
        ExclusionRow, FloatingRow, GrantRow, Holder, IdentityRow, Liveness, LostPod, LostRow,
        NamedAddresses, NodeAddresses, NodeRow, OrdinalRow, Pending, PlacementRow, PodRef, Policy,
        PoolExclusions, PoolId, PoolKind, PoolOptions, PoolRow, PoolUse, PoolUser, PoolWork,
        RememberedRow, ReservationRow, Retained, RetiredRow, RunningRow, Session, SetAsideReason,
        Settings, Stamp, Witnesses,
    };
};
const _: () = {
    use holdfast_statemachine::rules::{
        NEWEST, Rules, avoids_conflicts, beyond, empty_entry_takes_any_time, fitted, gate,
        keeps_agents_of_deleted_nodes, keeps_audit_trail, keeps_pod_lost_until_own_attach,
        knows_zones, leases_floating_ips_longer, notes_time_in_doubt, prefers_zoned_nodes,
        remembers_owners, reserves_by_network, returns_addresses, stores_peer_source,
        supports_cilium_policies, supports_ipam_claims, withholds_named_addresses,
    };
};
const _: () = {
    use holdfast_statemachine::run_set::RunSet;
};
const _: () = {
    use holdfast_statemachine::scheduler::{
        AddressInput, Decision, Explanation, NodeInput, Scheduler, zone,
    };
};
const _: () = {
    use holdfast_statemachine::session::{
        ExclusionRow, Life, Liveness, PutExclusions, PutSessions, Session, SessionState,
        name_long_lease,
    };
};
const _: () = {
    use holdfast_statemachine::set_aside::{
        ADDRESSES_MAX, AttachRetained, IdentityRow, PodIdentity, RETURN_PERIOD, RetainPod,
        SetAside, SetAsideReason,
    };
};
const _: () = {
    use holdfast_statemachine::store::{
        Coverage, Edge, Extent, Gap, Interval, KindDigests, Meta, Opened, Operation,
        OperationGuard, Operations, Options, RowDigests, Search, SearchKey, SetAside, SnapshotScan,
        Store, StoreError, Subject, Tenant, Whose, decode_key, encode_key, owner_text,
        restored_rows,
    };
};
const _: () = {
    use holdfast_statemachine::store::first_format::{convert, database, is_snapshot};
};
const _: () = {
    use holdfast_statemachine::store::snapshot::{
        Envelope, SYNC_BYTES, SnapshotInfo, info, verify, verify_checksums,
    };
};
const _: () = {
    use holdfast_statemachine::witness::{Witness, WitnessSet, Witnesses};
};
