//! The Egress gateway section of `holdfast explain POD`: the source IP of the Pod's traffic, and
//! why.

use std::net::IpAddr;

use holdfast_api::{Client, ClientError, escape, v1};

use super::facts::list_facts;
use super::names::Namespaced;
use super::output;

/// Fetches a Pod's egress state from the leader. If there is none that the user expects, prints the
/// reason.
pub async fn fetch(client: &Client, pod: &Namespaced, to: Option<IpAddr>) -> Option<v1::PodEgress> {
    let Namespaced { namespace, name } = pod.clone();
    let destination = to.map_or_default(|to| to.to_string());
    let answer = client
        .explain_pod(v1::ExplainPodRequest {
            namespace,
            name,
            destination,
        })
        .await;
    if let Some(remark) = missing_egress_warning(&answer, pod, to) {
        output::eprint_line(remark);
    }
    answer.ok()?.pod
}

fn missing_egress_warning(
    answer: &Result<v1::ExplainPodResponse, ClientError>,
    pod: &Namespaced,
    to: Option<IpAddr>,
) -> Option<String> {
    match answer {
        Ok(v1::ExplainPodResponse { pod: Some(_) }) => None,
        Ok(_) => {
            to.map(|to| format!("--to {to} is ignored: the Egress gateway is off, or Pod {pod} is missing, unscheduled or finished"))
        }
        Err(error) => Some(format!(
            "only the ledger was read, because the Egress gateway did not answer: {error}"
        )),
    }
}

pub fn format_pod_egress(egress: &v1::PodEgress, to: Option<IpAddr>) -> String {
    let mut lines = vec![
        escape::line(format_args!("It is scheduled to Node {}.", egress.node)),
        list_facts(&egress.selection),
    ];

    let has_destinations = egress.paths.iter().any(|it| !it.destinations.is_empty());
    for path in &egress.paths {
        let destination = to.map_or_default(|to| format!(" to {to}"));
        lines.push(list_facts(&format!(
            "From {}{destination}: {}",
            path.pod_address, path.verdict
        )));

        let name = if has_destinations {
            path.egress.as_str()
        } else {
            ""
        };
        let destinations = path.destinations.join(", ");
        let exempt = if path.exempt.is_empty() && to.is_some() {
            "no"
        } else {
            &path.exempt
        };

        // A path that has a source and no Egress is that of a floating IP.
        let node_label = if path.egress.is_empty() {
            "Node:"
        } else {
            "Egress Node:"
        };
        let fields: [(&str, &str); 9] = [
            ("Destinations:", &destinations),
            ("Egress:", name),
            ("Source IP:", &path.source),
            (node_label, &path.egress_node),
            ("Source ports:", &path.source_ports),
            ("Shared ports:", &path.shared_ports),
            ("Rule on Node:", &path.rule),
            ("Tunnel:", &path.tunnel),
            ("Exempt:", exempt),
        ];
        let known = fields.into_iter().filter(|(_, value)| !value.is_empty());
        lines
            .extend(known.map(|(label, value)| escape::line(format_args!("  {label:<15}{value}"))));
    }

    if egress.paths.is_empty() && !egress.egress.is_empty() {
        lines.push(match to {
            Some(to) => format!("It has no IP address from which to reach {to}."),
            None => "It has no IP address yet.".to_owned(),
        });
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    fn selected(paths: Vec<v1::EgressPath>) -> v1::PodEgress {
        v1::PodEgress {
            node: "a".into(),
            egress: "web".into(),
            selection: "Egress web selects it.".into(),
            paths,
        }
    }

    #[test]
    fn an_egress_path_shows_each_hop() {
        let path = v1::EgressPath {
            pod_address: "10.0.0.2".into(),
            verdict: "It is SNATed.".into(),
            source: "203.0.113.18".into(),
            egress_node: "b".into(),
            source_ports: "1024-2047".into(),
            rule: "yes".into(),
            tunnel: "up".into(),
            egress: "web".into(),
            ..Default::default()
        };
        let expected = "\
It is scheduled to Node a.
Egress web selects it.
From 10.0.0.2 to 192.0.2.1: It is SNATed.
  Source IP:     203.0.113.18
  Egress Node:   b
  Source ports:  1024-2047
  Rule on Node:  yes
  Tunnel:        up
  Exempt:        no";
        let egress = selected(vec![path]);
        assert_eq!(
            format_pod_egress(&egress, "192.0.2.1".parse().ok()),
            expected
        );
        assert_eq!(
            format_pod_egress(&egress, None),
            expected
                .replace(" to 192.0.2.1", "")
                .replace("\n  Exempt:        no", "")
        );
    }

    #[test]
    fn an_exempt_destination_shows_the_reason_and_no_empty_fields() {
        let pod_address = "::2".into();
        let verdict = "It is not SNATed.".into();
        let exempt = "it is a Node".into();
        let path = v1::EgressPath {
            pod_address,
            verdict,
            exempt,
            ..Default::default()
        };
        let shown = format_pod_egress(&selected(vec![path]), "::1".parse().ok());
        assert!(
            shown.ends_with("\nFrom ::2 to ::1: It is not SNATed.\n  Exempt:        it is a Node"),
            "{shown}"
        );
    }

    #[test]
    fn a_path_to_particular_destinations_names_them_and_its_egress() {
        let egress = "bank".into();
        let destinations = vec!["192.0.2.0/24".into(), "198.18.0.0/15".into()];
        let shown = format_pod_egress(
            &selected(vec![v1::EgressPath {
                egress,
                destinations,
                ..Default::default()
            }]),
            None,
        );
        assert!(
            shown
                .ends_with("\n  Destinations:  192.0.2.0/24, 198.18.0.0/15\n  Egress:        bank"),
            "{shown}"
        );
    }

    #[test]
    fn a_selected_pod_without_an_address_says_so() {
        assert!(
            format_pod_egress(&selected(Vec::new()), None).ends_with("\nIt has no IP address yet.")
        );
    }

    #[test]
    fn a_missing_gateway_warns_only_with_a_destination_and_an_error_always_does() {
        let pod = "shop/web".parse().expect("a name");
        let to = "192.0.2.1".parse().ok();
        let failed = |code| {
            Err(ClientError::Other {
                code,
                message: "no".into(),
            })
        };
        let off = Ok(v1::ExplainPodResponse::default());
        assert_eq!(missing_egress_warning(&off, &pod, None), None);
        assert!(
            missing_egress_warning(&off, &pod, to)
                .is_some_and(|it| it.starts_with("--to 192.0.2.1") && it.contains("is off"))
        );
        assert!(missing_egress_warning(&failed(Code::Internal), &pod, None).is_some());
        assert_eq!(
            missing_egress_warning(
                &Ok(v1::ExplainPodResponse {
                    pod: Some(selected(Vec::new()))
                }),
                &pod,
                to
            ),
            None
        );
    }
}
