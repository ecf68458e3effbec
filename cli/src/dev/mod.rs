//! `holdfast dev`: a three-replica controller in one process, driven by manifest files.

mod cluster;
mod example;
mod follow;
mod replicas;

use std::path::PathBuf;

use clap::Args;
use holdfast_api::host::HostPort;
use holdfast_api::{Client, ClientError, v1};
use holdfast_bridge::session::Options;
use holdfast_server::config::Mode;
use holdfast_server::logging;
use holdfast_server::serve::Signals;
use holdfast_server::wire::words::counted;
use holdfast_statemachine::Source;

use crate::commands::{
    self, Format, ReadOptions, eprint_line, eprint_lines, print_lines, print_view,
};
use crate::failure::Failure;
use cluster::Cluster;
use follow::{Applier, CALL_TIMEOUT, FileWatcher};
use replicas::Replicas;

/// See `holdfast dev --help`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  holdfast dev --example                         use the built-in manifests
  holdfast dev deploy/examples
  holdfast dev --kubernetes                      use the cluster of the current kubeconfig
  holdfast dev deploy/examples --once -o yaml    print the resulting pools and Egresses")]
#[allow(clippy::struct_excessive_bools, reason = "they are flags")]
pub struct DevArgs {
    /// Manifest files or directories, as for `apply`
    #[arg(required_unless_present_any = ["kubernetes", "example"], value_name = "DIR")]
    paths: Vec<PathBuf>,
    /// Use a temporary copy of the built-in example manifests (deploy/examples)
    #[arg(long, conflicts_with_all = ["paths", "kubernetes"])]
    example: bool,
    /// Watch the cluster of the current kubeconfig instead of files. A value stands for --mode
    #[arg(
        long,
        value_enum,
        num_args = 0..=1,
        value_name = "MODE",
        hide_possible_values = true,
        require_equals = true,
        conflicts_with_all = ["paths", "once", "lenient"]
    )]
    #[allow(clippy::option_option, reason = "clap's type for an optional value")]
    kubernetes: Option<Option<Mode>>,
    /// The mode, with --kubernetes [default: standalone]
    #[arg(long, value_enum, requires = "kubernetes", conflicts_with_all = ["paths", "example"])]
    mode: Option<Mode>,
    /// Store the replicas' data in this directory [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// The three listen addresses [default: 127.0.0.1:7601 to 7603 if all are free, otherwise any
    /// free ports]
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    listen: Vec<HostPort>,
    /// Allow --listen addresses other than loopback. Whoever reaches them is an administrator
    #[arg(long)]
    plaintext: bool,
    /// How egress IPs are assigned to Nodes; see `settings set`
    #[arg(long, value_parser = commands::POLICIES)]
    policy: Option<String>,
    /// Print the resulting allocations and exit
    #[arg(long)]
    once: bool,
    /// Warn about unknown fields instead of rejecting the files
    #[arg(long)]
    lenient: bool,
    /// Output format, with --once; json and yaml are the same as for `export`
    #[arg(
        short,
        long,
        value_enum,
        default_value_t,
        hide_possible_values = true,
        value_name = "table|wide|json|yaml"
    )]
    output: Format,
    /// Log level (error, warn, info, debug or trace) or tracing filter directives; logs go to
    /// standard error
    #[arg(
        long,
        env = "HOLDFAST_LOG_LEVEL",
        default_value = "error,openraft=off",
        value_name = "LEVEL"
    )]
    log_level: String,
    /// Log format
    #[arg(long, env = "HOLDFAST_LOG_FORMAT", value_enum, default_value = "text")]
    log_format: logging::Format,
}

/// Runs until a signal; with `--once`, until everything is printed.
pub async fn run(mut args: DevArgs) -> Result<(), Failure> {
    if !args.once && !args.output.is_table() {
        return Err(Failure::Usage("-o json and -o yaml need --once".to_owned()));
    }
    if !args.once && args.paths.iter().any(|path| path.as_os_str() == "-") {
        return Err(Failure::Usage(
            "standard input cannot be watched: use - with --once".to_owned(),
        ));
    }
    if !matches!(args.listen.len(), 0 | 3) {
        let given = counted(args.listen.len() as u64, "address", "addresses");
        return Err(Failure::Usage(format!("--listen: {given} given, 3 needed")));
    }
    if let Some(Some(mode)) = args.kubernetes {
        commands::merge_flag("mode", &mut args.mode, mode)?;
    }

    commands::exit_on_closed_stdout();
    logging::start(args.log_format, &args.log_level)?;
    holdfast_server::grpc::raise_open_files();
    let example = args.example.then(example::unpack).transpose()?;
    args.paths
        .extend(example.iter().map(|directory| directory.path().to_owned()));
    let source = Source::Manifests("dev".into());
    // A mistake in the files is reported before anything starts.
    let input = commands::Input::read(&args.paths, &source, args.lenient)?;
    let mut signals = Signals::listen()?;
    let bridge = args.kubernetes.map(|_| Options {
        mode: args.mode.unwrap_or(Mode::Standalone).into(),
        ..Options::default()
    });
    let cluster = match bridge {
        Some(_) => Some(Cluster::connect_if_lease_is_free().await?),
        None => None,
    };
    let mut replicas = Replicas::start(
        args.data.as_deref(),
        &args.listen,
        args.plaintext,
        bridge.as_ref(),
    )
    .await?;
    let ended = {
        let addresses = replicas.addresses().to_vec();
        let client = Client::new(&addresses)?.with_timeout(CALL_TIMEOUT);
        let applied = Applier::new(
            client.clone(),
            replicas.first(),
            source,
            args.paths.clone(),
            args.lenient,
        );
        let mut session = DevRun { client, applied };
        tokio::select! {
            ended = session.run(&args, input, &addresses) => ended,
            failure = replicas.await_failure() => Err(failure),
            _ = signals.next() => Ok(()),
        }
    };
    let group = replicas.first().cluster();
    let stopped = replicas.stop().await;
    if let (Some(cluster), Some(group)) = (cluster, group) {
        cluster.release_lease(&group.to_string()).await;
    }
    ended.and(stopped)
}

struct DevRun {
    client: Client,
    applied: Applier,
}

impl DevRun {
    async fn run(
        &mut self,
        args: &DevArgs,
        input: commands::Input,
        addresses: &[String],
    ) -> Result<(), Failure> {
        if args.kubernetes.is_some() {
            self.set_policy(args.policy.as_deref()).await?;
            return self.follow_kubernetes(addresses).await;
        }

        // Watching starts before the files are read: no write in between is missed.
        let files = if args.once {
            None
        } else {
            Some(FileWatcher::start(&args.paths)?)
        };
        self.set_policy(args.policy.as_deref()).await?;
        let applied = self.applied.apply(input).await?;

        let revision = if args.output.is_table() {
            print_lines(format_args!(
                "{} applied to three replicas\n",
                counted(applied.objects as u64, "object", "objects")
            ))?;
            let shown = Overview::read(&self.client, args.output).await?;
            shown
                .print(&self.client, example::is_unedited(&args.paths))
                .await?;
            if !args.once {
                shown.print_suggestions(addresses, &args.paths)?;
            }
            shown.revision
        } else {
            commands::print_value(
                args.output,
                &commands::fetch_export(&self.client, ReadOptions::default()).await?,
            )?;
            0
        };

        let refused = Failure::Refusals(applied.refused.clone());
        match files {
            None if applied.refused.is_empty() => Ok(()),
            None => Err(refused),
            Some(files) => {
                if !applied.refused.is_empty() {
                    eprint_lines(refused);
                }
                self.follow_files(files, revision).await
            }
        }
    }

    async fn set_policy(&self, policy: Option<&str>) -> Result<(), Failure> {
        let Some(policy) = policy else { return Ok(()) };
        let settings = Some(v1::Settings {
            policy: Some(policy.to_owned()),
            ..v1::Settings::default()
        });
        let put = v1::command::Action::PutSettings(v1::PutSettings {
            settings,
            force: false,
        });
        let commands = vec![v1::Command { action: Some(put) }];
        let answer = self
            .client
            .propose_repeatedly(v1::ProposeRequest {
                source: String::new(),
                commands,
            })
            .await?;
        match answer.results.into_iter().find(commands::is_refused) {
            Some(refused) => Err(Failure::Refused(refused.text)),
            None => Ok(()),
        }
    }

    /// Prints every change after a revision.
    async fn print_changes(client: &Client, revision: u64) -> Result<(), Failure> {
        let mut watch = client.watch(v1::WatchRequest {
            after_revision: Some(revision),
            of: Vec::new(),
        });
        loop {
            watch
                .next()
                .await?
                .changes
                .iter()
                .try_for_each(|change| print_lines(commands::change(change)))?;
        }
    }

    /// Prints every change that the bridge makes.
    async fn follow_kubernetes(&self, addresses: &[String]) -> Result<(), Failure> {
        let endpoints = addresses.join(",");
        print_lines(format_args!(
            "listening on {endpoints}; watching the Kubernetes API; press Ctrl-C to stop"
        ))?;
        if addresses != commands::DEFAULT_ENDPOINTS {
            print_lines(format_args!("  export HOLDFAST_ENDPOINTS={endpoints}"))?;
        }
        print_lines("from another terminal, try:\n  holdfast status\n  kubectl get ipp,eip,eg")?;
        Self::print_changes(&self.client, 0).await
    }

    /// Prints every change, and applies the files whenever they are written.
    async fn follow_files(&mut self, mut files: FileWatcher, revision: u64) -> Result<(), Failure> {
        let client = self.client.clone();
        let printing = Self::print_changes(&client, revision);
        let applying = async {
            while files.written().await.is_some() {
                match self.applied.reapply().await {
                    Ok(applied) => {
                        applied.refused.iter().for_each(eprint_lines);
                        let nothing = applied.proposed == 0;
                        eprint_line(if nothing {
                            "files read: nothing changed"
                        } else {
                            "files read and applied"
                        });
                    }
                    Err(failure @ Failure::Closed) => return Err(failure),
                    Err(failure) => eprint_lines(failure),
                }
            }
            Err(Failure::Replica(
                "the files can no longer be watched".to_owned(),
            ))
        };
        tokio::select! {
            ended = printing => ended,
            ended = applying => ended,
        }
    }
}

/// The ledger's contents once the files are applied.
struct Overview {
    revision: u64,
    tables: Vec<(&'static str, String)>,
    reservations: Vec<v1::Reservation>,
    egresses: Vec<v1::Egress>,
    has_floating_ips: bool,
}

impl Overview {
    async fn read(client: &Client, format: Format) -> Result<Overview, ClientError> {
        let reading = ReadOptions::default();
        let (header, pools) = commands::fetch_pools(client, None, "", reading).await?;
        let (_, reservations) = commands::fetch_reservations(client, "", "", reading).await?;
        let (_, nodes) = commands::fetch_nodes(client, "", reading).await?;
        let (_, egresses) =
            commands::fetch_egresses(client, v1::ListEgressesRequest::default(), reading).await?;
        let all = v1::ListFloatingIpsRequest::default();
        let (_, floating_ips) = commands::fetch_floating_ips(client, &all, reading).await?;

        // The last tables stay on the screen, so they are those that the quick start begins with.
        let tables = [
            ("NODES", commands::build_table(&nodes, format)),
            ("POOLS", commands::build_table(&pools, format)),
            ("RESERVATIONS", commands::build_table(&reservations, format)),
            ("EGRESSES", commands::build_table(&egresses, format)),
            ("FLOATING IPS", commands::build_table(&floating_ips, format)),
        ];
        let tables = tables
            .into_iter()
            .filter(|(_, table)| !table.is_empty())
            .map(|(title, table)| (title, table.to_string()))
            .collect();

        Ok(Overview {
            has_floating_ips: !floating_ips.is_empty(),
            revision: header.revision,
            tables,
            reservations,
            egresses,
        })
    }

    /// Prints the problems, and then the tables, which mark them too.
    async fn print(&self, client: &Client, is_example: bool) -> Result<(), Failure> {
        self.print_problems(client, is_example).await?;
        for (title, table) in &self.tables {
            print_view(format_args!("{title}\n{table}\n"))?;
        }
        Ok(())
    }

    /// Explains each reservation that waits and each egress IP that has no Node.
    async fn print_problems(&self, client: &Client, is_example: bool) -> Result<(), Failure> {
        let mut faults = Vec::new();
        for reservation in &self.reservations {
            if let Some(wait) = &reservation.waiting {
                let v1::Reservation {
                    namespace, name, ..
                } = reservation;
                faults.push(commands::list_facts(&format!(
                    "{namespace}/{name} waits: {}",
                    wait.text
                )));
            }
        }

        let addresses = self.egresses.iter().flat_map(|egress| &egress.addresses);
        let unplaced = addresses.filter(|placement| placement.state == "Unplaced");
        for address in unplaced.filter_map(|placement| placement.address.as_ref()) {
            let reading = ReadOptions::default();
            let answer = commands::fetch_explanations(client, address, "Address", reading).await?;
            for item in &answer.items {
                faults.push(commands::explanation(item, Format::Table));
            }
        }

        if faults.is_empty() {
            return Ok(());
        }
        let remark = if is_example {
            " (the example has these on purpose, to show how they are explained)"
        } else {
            ""
        };
        print_view(format_args!("PROBLEMS{remark}\n{}\n", faults.join("\n")))
    }

    /// Suggests subcommands to try from another terminal.
    fn print_suggestions(&self, addresses: &[String], paths: &[PathBuf]) -> Result<(), Failure> {
        let endpoints = addresses.join(",");
        print_lines(format_args!("listening on {endpoints}"))?;
        print_lines("from another terminal, try:")?;
        if addresses != commands::DEFAULT_ENDPOINTS {
            print_lines(format_args!("  export HOLDFAST_ENDPOINTS={endpoints}"))?;
        }
        let waiting = self
            .reservations
            .iter()
            .find(|it| it.waiting.is_some())
            .or(self.reservations.first());
        let explained = waiting.map_or("NAME".to_owned(), |it| {
            format!("{}/{}", it.namespace, it.name)
        });
        let placed = self
            .egresses
            .iter()
            .flat_map(|egress| &egress.addresses)
            .find_map(|it| it.node.clone());
        if self.has_floating_ips {
            print_lines("  holdfast floating list --watch")?;
        }
        print_lines("  holdfast egress list --watch")?;
        print_lines(format_args!("  holdfast explain {explained}"))?;
        print_lines(format_args!(
            "  holdfast drain {}",
            placed.unwrap_or_else(|| "NODE".to_owned())
        ))?;
        let paths: Vec<String> = paths
            .iter()
            .map(|path| path.display().to_string())
            .collect();
        print_lines(format_args!(
            "\nwatching {}; press Ctrl-C to stop",
            paths.join(" ")
        ))
    }
}
