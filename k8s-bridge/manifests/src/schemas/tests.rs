//! Tests of the exact message for each kind of schema violation.

use super::super::{Strictness, read, read_text};
use super::*;

/// The problems of an object with these fields, without their location and the object's name.
fn violations(kind: Kind, fields: &str) -> Vec<String> {
    let text = format!(
        "{{apiVersion: {}, kind: {}, metadata: {{name: a}}, {fields}}}",
        kind.api_version(),
        kind.name()
    );
    let Err(problems) = read_text("x.yaml", &text) else {
        return Vec::new();
    };
    let place = "x.yaml: document 1 (line 1): ";
    problems
        .iter()
        .map(|problem| problem.to_string().replacen(place, "", 1))
        .collect()
}

#[test]
fn an_unknown_field_is_reported_with_the_closest_match() {
    let cases = [
        (
            Kind::Egress,
            "spec: {appliedTo: {}, egressIP: 1.1.1.1, externalIpPool: p}",
            "Egress a: spec.externalIpPool is not a field of Egress; did you mean spec.externalIPPool?",
        ),
        (
            Kind::Egress,
            "spec: {appliedTo: {podSelector: {matchLabel: {a: b}}}, egressIP: 1.1.1.1}",
            "Egress a: spec.appliedTo.podSelector.matchLabel is not a field of Egress; did you mean \
             spec.appliedTo.podSelector.matchLabels?",
        ),
        (
            Kind::StatefulSet,
            "spec: {replica: 5, template: {}}",
            "StatefulSet default/a: spec.replica is not a field of StatefulSet; did you mean spec.replicas?",
        ),
        (
            Kind::StatefulSet,
            "spec: {template: {spec: {containers: [{name: a}, {name: b, imagePolicy: Always}]}}}",
            "StatefulSet default/a: spec.template.spec.containers[1].imagePolicy is not a field of StatefulSet; \
             did you mean spec.template.spec.containers[1].imagePullPolicy?",
        ),
        (
            Kind::IpPool,
            "spec: {ipRanges: [{cidr: 10.0.0.0/24, vlan: 5}], subnetInfo: {gateway: 10.0.0.1, prefixLength: 24}}",
            "IPPool a: spec.ipRanges[0].vlan is not a field of IPPool",
        ),
        (
            Kind::ExternalIpPool,
            "spec: {ipRanges: [{cidr: 1.1.1.0/30}], nodeSelector: {}, nodeselector: {}}",
            "ExternalIPPool a: spec.nodeselector is not a field of ExternalIPPool; did you mean spec.nodeSelector?",
        ),
        (
            Kind::Node,
            "status: {condition: []}",
            "Node a: status.condition is not a field of Node; did you mean status.conditions?",
        ),
        (
            Kind::Pod,
            "spec: {hostnetwork: true}",
            "Pod default/a: spec.hostnetwork is not a field of Pod; did you mean spec.hostNetwork?",
        ),
        (
            Kind::Namespace,
            "annotations: {}",
            "Namespace a: annotations is not a field of Namespace",
        ),
    ];
    for (kind, fields, expected) in cases {
        assert_eq!(violations(kind, fields), [expected], "{fields}");
    }
}

#[test]
fn metadata_is_validated_in_every_kind() {
    for kind in Kind::ALL {
        let text = format!(
            "{{apiVersion: {}, kind: {}, metadata: {{name: a, label: {{}}}}}}",
            kind.api_version(),
            kind.name()
        );
        let problems = read_text("x.yaml", &text).expect_err("must be refused");
        let expected = format!(
            "metadata.label is not a field of {}; did you mean metadata.labels?",
            kind.name()
        );
        assert!(
            problems[0].to_string().ends_with(&expected),
            "{problems:#?}"
        );
    }
}

#[test]
fn a_wrong_type_is_reported_once_with_the_allowed_values() {
    let cases = [
        // Also read by `objects`.
        (
            Kind::StatefulSet,
            "spec: {replicas: '5', template: {}}",
            r#"StatefulSet default/a: spec.replicas: "5" is not allowed; expected an integer, 0 or more"#,
        ),
        (
            Kind::Node,
            "status: {conditions: {}}",
            "Node a: status.conditions: {} is not allowed; expected a list",
        ),
        // Only in the schema.
        (
            Kind::StatefulSet,
            "spec: {serviceName: 5, template: {}}",
            "StatefulSet default/a: spec.serviceName: 5 is not allowed; expected a string, in quotes",
        ),
        (
            Kind::StatefulSet,
            "spec: {selector: [], template: {}}",
            "StatefulSet default/a: spec.selector: [] is not allowed; expected an object",
        ),
        (
            Kind::Pod,
            "spec: {containers: [{name: a, resources: {limits: {cpu: [1]}}}]}",
            "Pod default/a: spec.containers[0].resources.limits.cpu: [1] is not allowed; expected a string or a number",
        ),
        (
            Kind::Pod,
            "spec: {hostPID: 'yes'}",
            r#"Pod default/a: spec.hostPID: "yes" is not allowed; expected true or false"#,
        ),
        (
            Kind::Pod,
            "spec: {terminationGracePeriodSeconds: 1.5}",
            "Pod default/a: spec.terminationGracePeriodSeconds: 1.5 is not allowed; expected an integer",
        ),
    ];
    for (kind, fields, expected) in cases {
        assert_eq!(violations(kind, fields), [expected], "{fields}");
    }
}

#[test]
fn unused_fields_of_kubernetes_and_antrea_are_accepted() {
    let cases = [
        (
            Kind::Pod,
            "spec: {containers: [{name: a, resources: {requests: {cpu: 1, memory: 1Gi}}, ports: [{containerPort: 80}], \
             livenessProbe: {httpGet: {port: http}}}, {name: b, livenessProbe: {httpGet: {port: 80}}}], \
             nodeSelector: {example.com/zone: a}}",
        ),
        (
            Kind::Node,
            "spec: {podCIDR: 10.0.0.0/24}, status: {capacity: {cpu: 4}, nodeInfo: {osImage: x}}",
        ),
        (
            Kind::Egress,
            "spec: {appliedTo: {}, egressIP: 1.1.1.1, externalIPPool: null}, status: {egressNode: node-a, egressIP: 1.1.1.1}",
        ),
        (
            Kind::IpPool,
            "spec: {ipRanges: [{cidr: 10.0.0.0/24}], subnetInfo: {gateway: 10.0.0.1, prefixLength: 24}}, \
             status: {ipAddresses: [{ipAddress: 10.0.0.2, phase: Allocated, owner: {pod: {ifName: eth0}}}]}",
        ),
    ];
    for (kind, fields) in cases {
        assert_eq!(violations(kind, fields), Vec::<String>::new(), "{fields}");
    }
    let managed = "{apiVersion: v1, kind: Namespace, metadata: {name: a, managedFields: [{manager: m, fieldsV1: \
                   {'f:metadata': {'f:labels': {}}}}]}}";
    assert_eq!(
        read_text("x.yaml", managed).expect("reads").objects.len(),
        1
    );
}

#[test]
fn a_lenient_reader_turns_schema_violations_into_notes() {
    let text = "{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: a}, \
                spec: {replica: 5, serviceName: 5, template: {}}}";
    let lenient = |text: &str| read(&["-".into()], &mut text.as_bytes(), Strictness::Lenient);
    let manifests = lenient(text).expect("reads");
    assert_eq!(manifests.objects.len(), 1);
    assert_eq!(
        manifests.notes,
        [
            "ignored: -: document 1 (line 1): StatefulSet default/a: spec.replica is not a field of StatefulSet; did you \
             mean spec.replicas?",
            "ignored: -: document 1 (line 1): StatefulSet default/a: spec.serviceName: 5 is not allowed; expected a string, in quotes",
        ]
    );
    // A field that Holdfast uses must still be valid.
    let problems =
        lenient(&text.replace("replica: 5", "replicas: five")).expect_err("must be refused");
    assert_eq!(problems.len(), 1, "{problems:#?}");
}
