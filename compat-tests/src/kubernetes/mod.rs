//! `compat kubernetes`: the chart in `docker/chart`, installed by the real Helm on a real control plane.
//!
//! No kubelet runs, because it would change the machine. A stand-in ([`kubelet`]) runs each pod's real command. The tests
//! prove nothing about DNS, kube-proxy, network policies, volume drivers, load balancers or the limits of resources.
//!
//! Each case is a process with its own network, mounts and process ids, and with no inherited variable but `PATH`. All its
//! files but the logs are in memory. So nothing remains, however it ends.
//!
//! The stand-in rejects unknown pod fields: if the chart uses a new one, add it in `spec.rs`. A hosts file replaces
//! DNS, and TCP forwarders replace Services. `kubectl exec` and `kubectl logs` are not tested.

pub(crate) mod api;
mod cases;
mod container;
mod control_plane;
mod dedicated;
mod guide;
mod image;
mod kcat;
mod kubelet;
mod network;
mod pod;
mod sandbox;
mod security;
mod site;
mod spec;
mod state;
mod uses;
mod volumes;
mod watcher;

use std::{env, fs, path::Path, process::Command};

use clap::Args;

use crate::{
    Outcome,
    cluster::{SOURCES, Tools},
    logged_errors::LoggedErrors,
    side_by_side,
    verdict::{needs_namespaces, needs_program},
};
use cases::CASES;
use site::Site;

const APART: [&str; 7] = ["--net", "--mount", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// What the command line says.
#[derive(Args)]
pub(crate) struct Options {
    /// Run all cases. The default is one upgrade under load.
    #[arg(long)]
    all: bool,
    /// Only the cases with this in their names (commas between several).
    #[arg(long)]
    only: Option<String>,
    /// This process runs one case, and has its namespaces.
    #[arg(long, hide = true)]
    apart: Option<String>,
}

/// True if all cases pass.
pub(crate) fn run(options: &Options, tools: &Tools) -> Outcome<bool> {
    if let Some(name) = &options.apart {
        return run_case(name, tools).map(|()| true);
    }
    let cases = if options.all || options.only.is_some() { CASES } else { &CASES[..1] };
    Ok(side_by_side::run_with(2, "kubernetes", cases, options.only.as_deref(), |name, _| {
        needs_namespaces(&APART)?;
        needs_program(&tools.dir.join("kubernetes/bin/helm"))?;
        run_apart(name, tools)
    }))
}

/// Runs only the case that follows the guide.
pub(crate) fn run_guide(tools: &Tools) -> Outcome<bool> {
    run(&Options { all: false, only: Some("guide".to_owned()), apart: None }, tools)
}

/// Runs this program again for one case, in the folder for its logs.
fn run_apart(name: &str, tools: &Tools) -> Outcome {
    let logs = Path::new(SOURCES).canonicalize()?.join("target/kubernetes").join(name);
    if logs.exists() {
        fs::remove_dir_all(&logs)?;
    }
    let home = logs.join("memory");
    fs::create_dir_all(&home)?;

    let mut again = Command::new("setpriv");
    // The first process must collect orphans, as a shell does.
    again.args(["--pdeathsig", "KILL", "unshare"]).args(APART).args(["bash", "-c", "\"$0\" \"$@\"; exit"]);
    again.arg(env::current_exe()?).args(["kubernetes", "--apart", name]).current_dir(&logs);
    let path = format!("{}:{}", tools.dir.join("kubernetes/bin").canonicalize()?.display(), env::var("PATH")?);
    // Helm and kubectl keep their files below HOME.
    again.env_clear().env("PATH", path).env("HOME", &home).env("KUBECONFIG", home.join("kubeconfig"));
    again.env("MILENA_SEED", crate::seed().to_string());
    let output = again.env("MILENA_BIN", tools.milena.canonicalize()?).output()?;
    if output.status.success() {
        return Ok(fs::remove_dir_all(&logs)?);
    }
    let said = [output.stdout, output.stderr].concat();
    Err(format!("{}\n    logs: {}", String::from_utf8_lossy(&said).trim(), logs.display()).into())
}

fn run_case(name: &str, tools: &Tools) -> Outcome {
    if std::os::unix::process::parent_id() != 1 || network::has_devices()? {
        return Err("--apart needs new namespaces".into());
    }
    let (_, case) = CASES.iter().find(|case| case.0 == name).ok_or("there is no such case")?;
    let logs = env::current_dir()?;
    network::run("mount -t tmpfs tmpfs memory")?;
    env::set_current_dir("memory")?;
    network::start()?;
    image::build(&tools.milena)?;
    control_plane::start(&logs)?;

    let site = Site { shared: kubelet::start(&logs)? };
    let mut errors = LoggedErrors::default();
    errors.declare(cases::errors(name));
    let outcome = case(&site).and_then(|()| errors.check(&site.logs("")?));
    if outcome.is_err() {
        let objects = site.run("kubectl get all,pvc,pdb,events --output=yaml");
        fs::write(logs.join("objects.yaml"), objects.unwrap_or_default())?;
    }
    outcome
}
