//! Runs test cases on LANs of their own.
//!
//! The cases of a [`Suite`] share one fixture, such as a cluster, and run one after the other. For
//! each suite with a selected case, the test program runs itself again in new network, PID and
//! mount namespaces (`cluster/namespaces`). Suites run in parallel. Everything on a LAN ends with
//! the test program, however that ends.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use libtest_mimic::{Arguments, Trial};
use parking_lot::Mutex;
use tokio::runtime::Runtime;

use crate::server::log_directory;

/// The variable that is set only on a LAN. It names the directory for logs and data, whose name is
/// that of the LAN.
const DIRECTORY: &str = "HOLDFAST_LAN_DIRECTORY";
/// After this many failures a fixture counts as broken, and its other cases fail at once.
const FAILURES_MAX: usize = 3;

/// The runtime of asynchronous cases.
pub static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().expect("a runtime"));

/// A test's name, and its function.
pub type Case<F> = (&'static str, fn(&mut F));

/// The [`Case`] of a function, named by its path.
#[macro_export]
macro_rules! case {
    (async $function:path) => {
        (stringify!($function), |it| {
            $crate::lan::RUNTIME.block_on($function(it))
        })
    };
    ($function:path) => {
        (stringify!($function), |it| $function(it))
    };
}

/// What the cases of a suite share.
pub trait Fixture: Send + 'static {
    /// Starts it on the LAN.
    fn start(directory: PathBuf) -> Self;

    /// Runs a case, with whatever comes before and after each.
    fn run(&mut self, (_, function): Case<Self>) {
        function(self);
    }
}

/// Cases that share a fixture. Each also passes alone.
pub struct Suite {
    name: &'static str,
    trials: Vec<Trial>,
    runs_alone: bool,
}

impl Suite {
    /// The fixture is started by the first case that runs. The tests are called `NAME::CASE`.
    pub fn new<F: Fixture>(name: &'static str, cases: &[Case<F>]) -> Suite {
        let shared = Arc::new(Mutex::new((None::<F>, 0)));
        let trial = |&case: &Case<F>| {
            let shared = shared.clone();
            Trial::test(format!("{name}::{}", case.0), move || {
                let (fixture, failures) = &mut *shared.lock();
                if *failures >= FAILURES_MAX || (*failures > 0 && fixture.is_none()) {
                    return Err("not run: earlier failures have broken the fixture".into());
                }
                let began = Instant::now();
                let start = || F::start(directory().expect("cases run on a LAN"));
                let outcome = catch_unwind(AssertUnwindSafe(|| {
                    fixture.get_or_insert_with(start).run(case);
                }));
                print!("({:.0?}) ", began.elapsed());
                *failures += usize::from(outcome.is_err());
                outcome.map_err(|_| "it panicked: see above".into())
            })
        };
        let trials = cases.iter().map(trial).collect();
        // The fixture ends with the namespaces. Dropping it would only take time.
        std::mem::forget(shared);
        Suite {
            name,
            trials,
            runs_alone: false,
        }
    }

    /// Gives the suite the whole machine, after the suites that run in parallel.
    #[must_use]
    pub fn alone(self) -> Suite {
        Suite {
            runs_alone: true,
            ..self
        }
    }
}

/// The `main` of a test program. It takes the arguments of libtest. `--test-threads` limits the
/// suites that run at once.
pub fn main(suites: Vec<Suite>) -> ExitCode {
    let mut arguments = Arguments::from_args();
    if arguments.list {
        return libtest_mimic::run(
            &arguments,
            suites.into_iter().flat_map(|it| it.trials).collect(),
        )
        .exit_code();
    }
    if let Some(directory) = directory() {
        let suite = suites
            .into_iter()
            .find(|suite| directory.ends_with(suite.name))
            .expect("the LAN is of a suite");
        arguments.test_threads = Some(1);
        return libtest_mimic::run(&arguments, suite.trials).exit_code();
    }

    let selected = suites.iter().filter(|suite| {
        suite
            .trials
            .iter()
            .any(|trial| !arguments.is_filtered_out(trial))
    });
    let (serial, parallel): (Vec<&Suite>, Vec<&Suite>) =
        selected.partition(|suite| suite.runs_alone);
    // Each suite has a cluster of its own, and more of those than cores would time out.
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let concurrency = arguments.test_threads.unwrap_or(cores).max(1);

    let failures = run_suites(&parallel, concurrency) + run_suites(&serial, 1);
    if failures == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// The same for suites that each need the whole machine.
pub fn main_serially(suites: Vec<Suite>) -> ExitCode {
    main(suites.into_iter().map(Suite::alone).collect())
}

/// Runs each suite on its own LAN, and returns how many have failed.
fn run_suites(suites: &[&Suite], concurrency: usize) -> usize {
    let queue = Mutex::new(
        suites
            .iter()
            .map(|suite| suite.name)
            .collect::<VecDeque<_>>(),
    );
    let take_next = || queue.lock().pop_front();
    let count_failures = || {
        std::iter::from_fn(take_next)
            .filter(|name| !run_again(name))
            .count()
    };

    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..concurrency)
            .map(|_| scope.spawn(count_failures))
            .collect();
        workers
            .into_iter()
            .map(|worker| worker.join().unwrap_or_else(|panic| resume_unwind(panic)))
            .sum()
    })
}

/// The `main` of a program that is no test. It runs `program` on a LAN, with the directory for logs
/// and data.
pub fn run(program: impl AsyncFnOnce(PathBuf)) -> ExitCode {
    match directory() {
        Some(directory) => RUNTIME.block_on(program(directory)),
        None if run_again("lan") => {}
        None => return ExitCode::FAILURE,
    }
    ExitCode::SUCCESS
}

fn directory() -> Option<PathBuf> {
    std::env::var_os(DIRECTORY).map(PathBuf::from)
}

/// Runs this program again, with the same arguments, on a LAN of this name. Returns whether it
/// succeeded.
fn run_again(name: &str) -> bool {
    let directory = log_directory(name);
    let mut again = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/namespaces"));
    // The script removes the cgroups of this name when it exits, so the name must be unique on this
    // machine.
    again
        .arg(format!("holdfast-{:08x}", rand::random::<u32>()))
        .arg(std::env::current_exe().expect("this program"));
    again
        .args(std::env::args_os().skip(1))
        .env(DIRECTORY, &directory);
    // In its own process group it gets no SIGINT from Ctrl-C. It cleans up and exits when its input
    // is closed.
    let mut again = again
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .process_group(0)
        .spawn()
        .expect("bash");
    let _input = again.stdin.take();
    // Whole lines keep the output of parallel suites readable.
    for line in BufReader::new(again.stdout.take().expect("is piped"))
        .split(b'\n')
        .map_while(Result::ok)
    {
        println!("{}", String::from_utf8_lossy(&line));
    }
    let passed = again.wait().expect("it can be waited for").success();
    for large in [
        "images",
        "etcd",
        "node1/disk",
        "node2/disk",
        "node3/disk",
        "node4/disk",
    ] {
        drop(std::fs::remove_dir_all(directory.join(large)));
    }
    if !passed {
        println!("{name} failed; the logs are in {}", directory.display());
    }
    passed
}
