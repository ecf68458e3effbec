//! A new Pod's first connections under another CNI plugin, and open connections when its selection
//! changes.

use std::io::{self, ErrorKind, Read, Write};
use std::time::{Duration, Instant};

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::host::Host::{Node, Outside, Pod};
use holdfast_e2e::lab::host::{MAIN, MANY, PARTNER, SECOND, SELECTED, V4, V6, of_many};
use holdfast_e2e::lab::route::{Connection, Route, expect_sources, expect_usual_sources};

const PODS: u32 = 100;
/// What "at once" allows on a busy machine. A connection that hangs does so for minutes.
const AT_ONCE: Duration = Duration::from_secs(3);

fn name(number: u32) -> String {
    format!("job-{number}")
}

/// The route of one of the many Pods to where any source is allowed.
fn to_outside(number: u32) -> Route {
    Route::of_many(number, Outside.addresses()[V4])
}

/// Creates `main` on another Node than that of the many Pods, for those and for one that exists.
fn select_jobs(lab: &Lab) {
    let names: Vec<String> = (1..=PODS)
        .map(name)
        .chain([Pod(2, 'a').to_string()])
        .collect();
    lab.objects.create_egress("main", &names, MAIN);
    lab.replicas.move_to("main", &MAIN, 1);
    expect_sources(&[Pod(2, 'a')], MAIN);
}

/// Each connects before its address is in its status, as the container of a Job does. The runtime
/// keeps no records, and each has the IP of the one before.
pub fn no_short_job_has_a_wrong_source(lab: &mut Lab) {
    select_jobs(lab);
    let route = Route::to(MANY, Outside, PARTNER[V4]);
    let listener = route.listen();
    lab.objects.delete(Kind::Pod, &MANY.to_string());

    for job in 1..=10 {
        lab.objects.schedule_pod(&name(job), MANY);
        // This stands for the time in which a kubelet makes a sandbox.
        lab.agent(2).expect_renewals(1);
        Node(2).shell("./replug-pod2b");
        let mut client = route.dial(0).expect("a socket");
        expect_sources(&[Pod(2, 'a')], MAIN);

        lab.objects.report_addresses(&name(job), &MANY.addresses());
        let (mut server, source) = listener.accept().expect("each Job connects");
        assert_eq!(source.ip(), MAIN[V4]);
        server.write_all(b"!").expect("it is open");
        client
            .read_exact(&mut [0])
            .expect("each Job gets its answer");
        lab.objects.delete(Kind::Pod, &name(job));
    }

    // No selected Pod lacks an IP any more, so the next link is nobody's concern.
    Node(2).shell("./replug-pod2b");
    expect_usual_sources(&[MANY]);
}

/// The Pods share an open link, so each request has left with the Node's source.
pub fn no_waiting_request_hangs(lab: &mut Lab) {
    select_jobs(lab);
    let waiting: Vec<Connection> = (1..=PODS)
        .map(|job| to_outside(job).connect_from(0))
        .collect();
    for connection in &waiting {
        assert_eq!(connection.source, MANY.usual_sources()[V4]);
        connection.upload(1);
    }
    for job in 1..=PODS {
        lab.objects.create_pod(&name(job), MANY, &[of_many(job)]);
    }
    for job in 1..=PODS {
        to_outside(job).expect_udp_source(MAIN[V4]);
    }
    assert_none_hangs(&waiting);
}

pub fn a_change_of_selection_lets_connections_finish_or_resets_them(lab: &mut Lab) {
    lab.objects.create_egress("main", &["of-main"], MAIN);
    lab.objects.create_egress("second", &["of-second"], SECOND);
    lab.replicas.move_to("main", &MAIN, 2);
    lab.replicas.move_to("second", &SECOND, 3);
    for (app, sources) in [
        ("of-main", Some(MAIN)),
        ("of-second", Some(SECOND)),
        ("of-none", None),
    ] {
        println!("the Pods become {app}");
        let routes = SELECTED
            .into_iter()
            .flat_map(|pod| [V4, V6].map(|family| Route::new(pod, Outside, family)));
        let waiting: Vec<Connection> = routes.map(Route::connect).collect();
        for connection in &waiting {
            connection.upload(1);
        }
        for pod in SELECTED {
            lab.objects.relabel(pod, app);
        }
        for pod in SELECTED {
            expect_sources(&[pod], sources.unwrap_or(pod.usual_sources()));
        }
        assert_none_hangs(&waiting);
    }
}

#[track_caller]
fn assert_none_hangs(waiting: &[Connection]) {
    let deadline = Instant::now() + AT_ONCE;
    let mut resets = 0;
    let mut hung = Vec::new();
    for connection in waiting {
        match finish(connection, deadline).map_err(|error| error.kind()) {
            Ok(()) => {}
            Err(ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => resets += 1,
            Err(kind) => hung.push((connection.route, kind)),
        }
    }
    assert!(
        hung.is_empty(),
        "{} of {} connections hang: {hung:#?}",
        hung.len(),
        waiting.len()
    );
    println!(
        "{resets} of {} connections were reset, and the others finished",
        waiting.len()
    );
}

/// The server answers, and the client sends its next request. An error is the one that the client
/// sees.
fn finish(connection: &Connection, deadline: Instant) -> io::Result<()> {
    const LOOK: Duration = Duration::from_millis(50);
    let mut client = &connection.client;
    let mut server = &connection.server;
    client.set_read_timeout(Some(
        deadline.saturating_duration_since(Instant::now()).max(LOOK),
    ))?;
    server.set_read_timeout(Some(LOOK))?;
    drop(server.write_all(b"!"));
    client.read_exact(&mut [0])?;
    client.write_all(b"?")?;
    while server.read_exact(&mut [0]).is_err() {
        if let Some(error) = client.take_error()? {
            return Err(error);
        }
        if Instant::now() > deadline {
            return Err(ErrorKind::TimedOut.into());
        }
    }
    Ok(())
}
