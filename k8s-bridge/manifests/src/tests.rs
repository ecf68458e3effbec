use std::fs;

use super::*;

const POOL: &str = "
apiVersion: crd.antrea.io/v1beta1
kind: IPPool
metadata: {name: pods}
spec:
  ipRanges: [{cidr: 10.0.0.0/24}]
  subnetInfo: {gateway: 10.0.0.1, prefixLength: 24}
";
const NODE: &str = "{apiVersion: v1, kind: Node, metadata: {name: a}}";

fn names(manifests: &Manifests) -> Vec<String> {
    manifests
        .objects()
        .map(|object| object.reference().to_string())
        .collect()
}

fn refused(text: &str) -> Vec<String> {
    read_text("x.yaml", text)
        .expect_err("must be refused")
        .iter()
        .map(ToString::to_string)
        .collect()
}

#[test]
fn documents_and_lists_are_read_in_order_and_empty_documents_are_skipped() {
    let text = format!(
        "---\n# nothing\n---{POOL}---\n{NODE}\n---\nkind: List\napiVersion: v1\nitems:\n- {NODE_B}\n- kind: List\n  \
         apiVersion: v1\n  items: [{{apiVersion: v1, kind: Namespace, metadata: {{name: ns}}}}]\n",
        NODE_B = NODE.replace("name: a", "name: b"),
    );
    let manifests = read_text("x.yaml", &text).expect("reads");
    assert_eq!(
        names(&manifests),
        ["IPPool pods", "Node a", "Node b", "Namespace ns"]
    );
    let places: Vec<String> = manifests
        .objects
        .iter()
        .map(|placed| placed.place.to_string())
        .collect();
    assert_eq!(
        places,
        [
            "x.yaml: document 1 (line 4)",
            "x.yaml: document 2 (line 11)",
            "x.yaml: document 3 (line 13), items[0]",
            "x.yaml: document 3 (line 13), items[1].items[0]",
        ]
    );
    assert_eq!(manifests.notes, Vec::<String>::new());
}

#[test]
fn items_of_a_typed_list_inherit_their_kind() {
    let text =
        r#"{"kind": "NodeList", "apiVersion": "v1", "items": [{"metadata": {"name": "a"}}]}"#;
    assert_eq!(
        names(&read_text("x.json", text).expect("reads")),
        ["Node a"]
    );
    assert_eq!(names(&read_text("-", text).expect("reads")), ["Node a"]);
    assert_eq!(
        names(&read_text("x.yaml", text).expect("reads")),
        ["Node a"]
    );
}

#[test]
fn an_empty_list_holds_nothing() {
    for text in [
        "{kind: List, apiVersion: v1}",
        "{kind: List, apiVersion: v1, items: null}",
        "{kind: PodList, apiVersion: v1, items: null}",
        "",
        "---\n---\n",
    ] {
        assert_eq!(
            names(&read_text("x.yaml", text).expect("reads")).len(),
            0,
            "{text}"
        );
    }
}

#[test]
fn other_kinds_are_skipped_with_a_line_each() {
    let text = "{apiVersion: v1, kind: ConfigMap, metadata: {namespace: ns, name: c}}\n---\n\
                {apiVersion: crd.projectcalico.org/v1, kind: IPPool, metadata: {name: p}}\n---\n\
                {apiVersion: x/v1, kind: AllowList, metadata: {name: l}, items: {}}\n---\n\
                {apiVersion: crd.antrea.io/v1alpha1, kind: BGPPolicy, metadata: {name: b}}\n";
    let manifests = read_text("x.yaml", text).expect("reads");
    assert_eq!(
        manifests.notes,
        [
            "x.yaml: document 1 (line 1): ConfigMap ns/c (v1) skipped: unsupported kind",
            "x.yaml: document 2 (line 3): IPPool p (crd.projectcalico.org/v1) skipped: Holdfast reads IPPool only in crd.antrea.io/v1beta1",
            "x.yaml: document 3 (line 5): AllowList l (x/v1) skipped: unsupported kind",
            "x.yaml: document 4 (line 7): BGPPolicy b (crd.antrea.io/v1alpha1) skipped: the ledger does not record \
             BGPPolicies; apply it with kubectl",
        ]
    );
}

/// A skipped object is not declared, so `apply --prune` and `dev` would delete it.
#[test]
fn an_object_whose_kind_is_misspelt_is_never_skipped() {
    for (from, to, expected) in [
        (
            "IPPool",
            "IpPool",
            "IpPool pods: kind: \"IpPool\" is not allowed; expected a supported kind; did you mean IPPool?",
        ),
        (
            "v1beta1",
            "v1alpha1",
            "IPPool pods: apiVersion: \"crd.antrea.io/v1alpha1\" is not allowed; expected \
             crd.antrea.io/v1beta1, the supported API version of IPPool",
        ),
    ] {
        let text = POOL.replace(from, to);
        for strictness in [Strictness::Strict, Strictness::Lenient] {
            let problems =
                read(&["-".into()], &mut text.as_bytes(), strictness).expect_err("must be refused");
            let problems: Vec<String> = problems.iter().map(ToString::to_string).collect();
            assert_eq!(problems, [format!("-: document 1 (line 2): {expected}")]);
        }
    }
    // With a list, everything in it would be skipped.
    let problems = refused(&format!("{{apiVersion: v1, kind: list, items: [{NODE}]}}"));
    assert!(problems[0].ends_with("did you mean List?"), "{problems:?}");
    let problems = refused("{apiVersion: v1, kind: List, items: {}}");
    assert!(
        problems[0].ends_with("items: {} is not allowed; expected a list"),
        "{problems:?}"
    );
    let problems = refused(&format!("{{apiVersion: v1, kind: List, item: [{NODE}]}}"));
    assert!(
        problems[0].ends_with("items: missing; expected a list"),
        "{problems:?}"
    );
}

#[test]
fn every_problem_of_every_document_is_reported_with_its_location() {
    let text = format!(
        "[1]\n---\n{{kind: Node}}\n---\n{{apiVersion: v1, kind: 5}}\n---\n\
         {{apiVersion: v1, kind: Node, metadata: {{name: 7}}}}\n---\n{NODE}\n---\n{NODE}\n---\n\
         {{apiVersion: v1, kind: List, items: [{{apiVersion: v1, kind: Node, metadata: {{name: A_B}}}}]}}\n"
    );
    let problems = refused(&text);
    assert_eq!(problems.len(), 6, "{problems:#?}");
    let expected = [
        "x.yaml: document 1 (line 1): [1] is not an object with apiVersion, kind and metadata",
        "x.yaml: document 2 (line 3): Node: apiVersion: missing; expected a value",
        "x.yaml: document 3 (line 5): object: kind: 5 is not allowed; expected a string, in quotes",
        "x.yaml: document 4 (line 7): Node: metadata.name: 7 is not allowed; expected a string, in quotes",
        "x.yaml: document 6 (line 11): duplicate Node a, first defined at x.yaml: document 5 (line 9)",
        "x.yaml: document 7 (line 13), items[0]: Node A_B: metadata.name: \"A_B\" is not allowed; expected ",
    ];
    for (problem, expected) in problems.iter().zip(expected) {
        assert!(
            problem.starts_with(expected),
            "{problem}\n  should begin with\n{expected}"
        );
    }
}

#[test]
fn invalid_yaml_is_reported_with_its_line_and_duplicate_keys_are_rejected() {
    let problems = refused("a: [1\n");
    assert!(
        problems[0].starts_with("x.yaml: document 1"),
        "{problems:?}"
    );
    let problems = refused("apiVersion: v1\nkind: Node\nkind: Pod\n");
    assert!(
        problems[0].contains("line 3") && problems[0].contains("kind"),
        "{problems:?}"
    );
    let problems = read_text("x.json", "{\"a\": ]").expect_err("must be refused");
    assert_eq!(
        problems[0].to_string(),
        "x.json: document 1: expected value at line 1 column 7"
    );
}

#[test]
fn a_repeated_key_is_refused_in_json_too() {
    let text = r#"{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "a", "name": "b"}}"#;
    let problems = read_text("x.json", text).expect_err("must be refused");
    assert!(
        problems[0]
            .to_string()
            .ends_with("Node b: duplicate key \"name\""),
        "{problems:?}"
    );
    let lenient = read(&["-".into()], &mut text.as_bytes(), Strictness::Lenient).expect("reads");
    assert_eq!(
        (names(&lenient), lenient.notes.len()),
        (vec!["Node b".to_owned()], 1)
    );
}

#[test]
fn a_document_after_one_with_a_repeated_key_is_still_read() {
    let problems = refused(
        "{apiVersion: v1, kind: Secret, a: 1, a: 2}\n---\n{apiVersion: v1, kind: Node, metadata: {name: 7}}\n",
    );
    assert_eq!(problems.len(), 2, "{problems:?}");
    assert!(
        problems[1].starts_with("x.yaml: document 2"),
        "{problems:?}"
    );
}

/// Reads files of these names and texts with only `left` bytes of the budget remaining.
fn within(left: usize, files: &[(&str, &str)]) -> Vec<String> {
    let mut reader = Reader::default();
    reader
        .budget
        .charge(PARSED_MAX - left)
        .expect("it is not spent");
    for (name, text) in files {
        reader.read_file(&(*name).into(), (*text).into());
    }
    reader
        .finish()
        .err()
        .unwrap_or_default()
        .iter()
        .map(ToString::to_string)
        .collect()
}

#[test]
fn one_budget_bounds_all_files_documents_and_formats() {
    let json = format!(
        r#"{{"apiVersion": "v1", "kind": "Secret", "data": [{}0]}}"#,
        "0,".repeat(500)
    );
    let yaml = format!("---\n{json}\n");
    assert_eq!(
        within(100_000, &[("a.json", &json), ("b.yaml", &yaml)]),
        [""; 0]
    );
    let line = |i: u32| {
        format!(
            "a{i}: &a{i} [{}]\n",
            [format!("*a{}", i - 1).as_str(); 10].join(", ")
        )
    };
    let bomb: String = ["a0: &a0 [x, x, x, x]\n".to_owned()]
        .into_iter()
        .chain((1..12).map(line))
        .collect();
    let long = format!("a: &a {}\nb: [{}]", "x".repeat(1_000), "*a, ".repeat(100));
    let pods = (0..10).map(|at| {
        format!("---\n{{apiVersion: v1, kind: Pod, metadata: {{name: p{at}, namespace: a}}}}\n")
    });
    let labels = format!("{{l: {}}}", "x".repeat(10_000));
    let namespace =
        format!("{{apiVersion: v1, kind: Namespace, metadata: {{name: a, labels: {labels}}}}}");
    for (files, place) in [
        (
            &[("a.json", &*json), ("b.yaml", &yaml), ("c.json", &json)][..],
            "c.json: document 1",
        ),
        (&[("a.yaml", &yaml.repeat(9))], "a.yaml: document 3"),
        (&[("a.json", &json.repeat(9))], "a.json: document 3"),
        (&[("bomb.yaml", &bomb)], "bomb.yaml: document 1"),
        (&[("long.yaml", &long)], "long.yaml: document 1"),
        (
            &[
                ("pods.yaml", &pods.collect::<String>()),
                ("namespace.yaml", &namespace),
            ],
            "pods.yaml: document",
        ),
    ] {
        let problems = within(100_000, files);
        assert!(
            matches!(&problems[..], [it] if it.starts_with(place) && it.contains("512 MiB")),
            "{problems:?}"
        );
    }
}

#[test]
fn reading_stops_after_many_errors() {
    let problems = refused(&"---\n[]\n".repeat(1_000));
    assert_eq!(problems[PROBLEMS_MAX..], ["stopped after 100 errors"]);
}

fn values(bytes: impl Into<Vec<u8>>) -> Result<Vec<Value>, ParseError> {
    let text =
        encoding::decode(&bytes.into()).map_err(|why| ParseError::Invalid(why.to_owned()))?;
    let mut documents = Documents::new(&text, false);
    let mut budget = Budget::default();
    std::iter::from_fn(|| documents.next_document(&mut budget).transpose())
        .map(|read| Ok(read?.value))
        .collect()
}

/// The API server tier checks the same file with kubectl.
#[test]
fn values_are_those_that_kubectl_reads() {
    let [document] = &values(include_str!("../testdata/kubectl.yaml")).expect("reads")[..] else {
        panic!("one")
    };
    for case in document["cases"].as_array().expect("a list") {
        let expected: Value =
            serde_json::from_str(case["json"].as_str().expect("a text")).expect("JSON");
        assert_eq!(case["yaml"], expected);
    }
    for text in [
        "a: .inf",
        "a: .NaN",
        "~: a",
        "[]: a",
        "a: !!int x",
        "a: &a [*a]",
        "<<: 1",
        "a: &a 1\n---\nb: *a",
    ] {
        assert!(
            matches!(values(text), Err(ParseError::Invalid(_))),
            "{text}"
        );
    }
}

#[test]
fn an_exported_string_is_read_as_that_string() {
    let texts = "0440 0o7 0O7 0X1f 0B1 08 1_000 1_ 1e3 1. .5 +1 -0x1 0_8 y N on Off ~ null .inf << 2001-01-01";
    for text in texts.split(' ') {
        let value = serde_json::json!({text: text});
        assert_eq!(
            values(holdfast_k8s_objects::text::to_yaml(&value).expect("is written")),
            Ok(vec![value])
        );
    }
}

#[test]
fn encodings_and_formats_are_found_by_content() {
    let one = serde_json::json!({"a": "é", "b": 1000});
    for text in [
        "a: é\r\nb: 1e3\r\n",
        r#"{"a": "é", "b": 1e3}"#,
        r#"{"a": "é", "b": 1000.0,}"#,
    ] {
        let marked = format!("\u{feff}{text}");
        let utf16 =
            |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        for bytes in [
            text.into(),
            marked.clone().into(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ] {
            assert_eq!(values(bytes), Ok(vec![one.clone()]), "{text}");
        }
        assert_eq!(
            values(format!("{marked}\n---\n{marked}")),
            Ok(vec![one.clone(); 2]),
            "{text}"
        );
        assert!(
            values(&utf16(u16::to_le_bytes)[2..]).is_err(),
            "UTF-16 needs its mark"
        );
    }
    assert_eq!(
        values(*b"# caf\xe9\na: 1"),
        Ok(vec![serde_json::json!({"a": 1})])
    );
}

#[test]
fn a_label_without_a_value_is_empty() {
    let manifests = read_text(
        "x.yaml",
        &NODE.replace("name: a", "name: a, labels: {gateway: }"),
    )
    .expect("reads");
    assert_eq!(manifests.objects[0].object.metadata().labels["gateway"], "");
}

#[test]
fn a_pool_of_v1alpha2_is_converted() {
    let former = |ranges: &str| {
        let head = "apiVersion: crd.antrea.io/v1alpha2, kind: IPPool, metadata: {name: pods}";
        format!("{{{head}, spec: {{ipVersion: 4, ipRanges: [{ranges}]}}}}")
    };
    let range = "{cidr: 10.0.0.0/24, gateway: 10.0.0.1, prefixLength: 24}";
    let object = |text: &str| {
        read_text("x.yaml", text)
            .expect("reads")
            .objects
            .remove(0)
            .object
    };
    assert_eq!(object(&former(range)), object(POOL));
    let problems = refused(&former(&format!(
        "{range}, {}",
        range.replace("10.0.0", "10.0.1")
    )));
    assert!(
        problems[0].contains("spec.ipRanges[1]") && problems[0].contains("one IPPool for each"),
        "{problems:?}"
    );
    let problems = refused(&former(&range.replace("10.0.0.1", "router")));
    assert!(
        problems[0].contains("spec.ipRanges[0].gateway"),
        "{problems:?}"
    );
    assert!(
        refused(&POOL.replace("v1beta1", "v1alpha2"))[0]
            .ends_with("only with apiVersion crd.antrea.io/v1beta1")
    );
}

#[test]
fn the_files_of_kustomize_and_helm_are_skipped_and_templates_are_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).expect("written");
    let read = || {
        read(
            &[dir.path().to_owned()],
            &mut std::io::empty(),
            Strictness::Strict,
        )
    };
    write("kustomization.yaml", "resources: [pool.yaml]");
    write(
        "Chart.yaml",
        "{apiVersion: v2, name: pools, version: 1.0.0}",
    );
    write("values.yaml", "kind: small");
    write("values-node.yaml", NODE);
    let manifests = read().expect("reads");
    assert_eq!(
        (names(&manifests), manifests.notes.len()),
        (vec!["Node a".to_owned()], 3)
    );
    assert!(
        manifests.notes[1].contains(&format!("`kubectl kustomize {} |", dir.path().display())),
        "{manifests:?}"
    );
    write(
        "pool.yaml",
        &POOL.replace("name: pods", "name: {{ .Values.name }}"),
    );
    let problems = read().expect_err("must be refused");
    assert!(
        matches!(&problems[..], [it] if it.to_string().contains("run `helm template /")),
        "{problems:?}"
    );
}

#[test]
fn depth_is_bounded_in_yaml_and_json() {
    let deep = format!("{}{}", "[".repeat(5_000), "]".repeat(5_000));
    assert_eq!(refused(&deep).len(), 1);
    assert_eq!(
        read_text("x.json", &format!("{{\"a\": {deep}}}"))
            .expect_err("must be refused")
            .len(),
        1
    );
    let line = |i: u32| format!("a{i}: &a{i} [[[[*a{}]]]]\n", i - 1);
    let chain: String = ["a0: &a0 x\n".to_owned()]
        .into_iter()
        .chain((1..99).map(line))
        .collect();
    assert!(refused(&chain)[0].ends_with("aliases nest deeper than 100 levels"));
}

#[test]
fn anchors_and_merges_work() {
    let text = "apiVersion: v1\nkind: Node\nmetadata:\n  name: a\n  labels: &l {x: \"1\"}\n  annotations: {<<: *l, y: \"2\"}\n";
    let manifests = read_text("x.yaml", text).expect("reads");
    let annotations = &manifests.objects[0].object.metadata().annotations;
    assert_eq!(annotations.get("x").map(|v| &**v), Some("1"));
    assert_eq!(annotations.len(), 2);
}

#[test]
fn a_directory_is_read_in_name_order_without_dotfiles() {
    let dir = tempfile::tempdir().expect("a directory");
    let write = |name: &str, node: &str| {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().expect("has one")).expect("made");
        fs::write(path, NODE.replace("name: a", &format!("name: {node}"))).expect("written");
    };
    fs::write(
        dir.path().join("30.json"),
        r#"{"apiVersion":"v1","kind":"Node","metadata":{"name":"three"}}"#,
    )
    .expect("written");
    write("10.yaml", "one");
    write("20/b.yml", "two-b");
    write("20/a.yaml", "two-a");
    write(".hidden.yaml", "hidden");
    write("..data/x.yaml", "hidden");
    write("notes.txt", "text");
    let mut stdin = NODE.as_bytes();
    let paths = [
        dir.path().to_owned(),
        PathBuf::from("-"),
        dir.path().join("notes.txt"),
    ];
    let manifests = read(&paths, &mut stdin, Strictness::Strict).expect("reads");
    assert_eq!(
        names(&manifests),
        [
            "Node one",
            "Node two-a",
            "Node two-b",
            "Node three",
            "Node a",
            "Node text"
        ]
    );
    assert_eq!(
        manifests.objects[4].place.to_string(),
        "-: document 1 (line 1)"
    );
}

#[test]
fn problems_of_all_files_are_collected() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("a.yaml"), "a: [").expect("written");
    fs::write(dir.path().join("b.yaml"), "{kind: Node}").expect("written");
    let paths = [dir.path().to_owned(), dir.path().join("missing")];
    let problems =
        read(&paths, &mut std::io::empty(), Strictness::Strict).expect_err("must be refused");
    assert_eq!(problems.len(), 3, "{problems:?}");
    assert!(matches!(&problems[0], Problem::Unreadable { path, .. } if path.ends_with("missing")));
}

#[test]
fn a_file_over_the_size_limit_is_rejected() {
    let problems = read(
        &["-".into()],
        &mut std::io::repeat(b' '),
        Strictness::Strict,
    )
    .expect_err("must be refused");
    assert!(
        matches!(
            &problems[..],
            [Problem::TooLarge {
                limit: FILE_MAX,
                ..
            }]
        ),
        "{problems:?}"
    );
}

proptest::proptest! {
    #[test]
    fn no_text_makes_the_reader_panic(text in "[ \\na-z0-9:{}\\[\\],&*!<\"'|>#-]{0,80}", bytes in proptest::collection::vec(0_u8.., 0..64)) {
        for name in ["x.yaml", "x.json"] {
            drop(read_text(name, &text));
        }
        drop(read(&["-".into()], &mut bytes.as_slice(), Strictness::Strict));
    }

    #[test]
    fn a_corrupted_object_is_rejected_or_valid_for_the_ledger(at in 0..POOL.len(), byte in 32_u8..127) {
        let mut bytes = POOL.as_bytes().to_vec();
        bytes[at] = byte;
        if let Ok(manifests) = read(&["-".into()], &mut bytes.as_slice(), Strictness::Strict) {
            let source = holdfast_statemachine::Source::Api;
            let commands = translate::plan(manifests.objects(), &source, None).expect("what reads also plans").commands;
            let entry = holdfast_statemachine::Entry { index: 1, term: 1, proposed_at: 1, commands };
            let applied = holdfast_statemachine::Ledger::new().apply(&entry);
            proptest::prop_assert!(applied.outcomes.iter().all(Result::is_ok), "{:?}", applied.outcomes);
        }
    }
}
