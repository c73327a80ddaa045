//! Tests of the container image, of the Debian package, and of their guides: `cargo xtask containers`.
//!
//! The program runs itself again in namespaces of its own, and starts a Docker engine there. So the tests have all ports,
//! reach no other machine, leave this machine's firewall and engine alone, and everything ends with them.

#![expect(clippy::print_stdout, reason = "the results are the output")]

mod compose;
mod engine;
mod guides;
mod image;
mod libraries;
#[path = "../../src/guides/page.rs"]
mod page;
mod release;
mod shell;
mod snippets;
#[cfg(feature = "testcontainers")]
mod testcontainers;

use std::{
    env,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
    time::Instant,
};

use clap::Parser;

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;
type Test = (&'static str, fn() -> Outcome);

const TESTS: &[Test] = &[
    ("image/licences", image::has_the_licences_of_its_packages),
    ("image/read-only", image::keeps_its_data_on_a_volume),
    ("image/volume-of-kafka", image::finds_a_volume_of_another_user),
    ("image/variables", compose::variables_of_other_images),
    ("image/scripts", image::server_scripts),
    ("image/secured", compose::secured),
    ("image/schema-registry", image::serves_the_schema_registry),
    ("testcontainers/snippets", snippets::are_in_the_programs),
    #[cfg(feature = "testcontainers")]
    ("testcontainers/rust-apache", testcontainers::apache),
    #[cfg(feature = "testcontainers")]
    ("testcontainers/rust-confluent", testcontainers::confluent),
    ("testcontainers/java", libraries::java),
    ("testcontainers/go", libraries::go),
    ("testcontainers/go-sigterm", libraries::go_sigterm),
    ("testcontainers/python", libraries::python),
    ("testcontainers/node", libraries::node),
    ("compose/one-node", compose::one_node),
    ("compose/three-nodes", compose::three_nodes),
    ("guide/compose-file", guides::compose_file),
    ("guide/running-it-for-real", guides::running_it_for_real),
    ("installed/binary", image::binary_needs_no_other_file),
];

/// The tests of `--release`.
const RELEASE_TESTS: &[Test] = &[
    ("release/checksums", release::checksums),
    ("release/archives", release::archives),
    ("release/data-of-both-architectures", release::data_of_both_architectures_on_old_glibc),
    ("release/packages", release::packages),
    ("release/image-roots", release::image_roots),
    ("release/image-in-docker", release::image_in_docker),
    ("release/image-tags", release::image_tags),
    ("release/image-sources", release::image_sources),
    ("release/chart", release::chart),
    ("release/licences", release::licences),
];

const APART: [&str; 6] = ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// `MILENA_BIN` names the binary, and `MILENA_TOOLS` the folder of `cargo xtask tools`.
#[derive(Parser)]
struct Arguments {
    /// The Debian package of that binary.
    #[arg(long)]
    package: PathBuf,
    /// The folder that `cargo xtask release` has made with that binary.
    #[arg(long)]
    release: Option<PathBuf>,
    /// Only the tests with one of these in their names.
    #[arg(long, value_delimiter = ',', default_value = "/")]
    only: Vec<String>,
    /// The namespaces are there.
    #[arg(long, hide = true)]
    apart: bool,
}

fn main() -> Outcome<ExitCode> {
    let arguments = Arguments::parse();
    let is_chosen = |test: &Test| arguments.only.iter().any(|part| test.0.contains(part));
    let of_release = RELEASE_TESTS.iter().filter(|_| arguments.release.is_some());
    let tests: Vec<Test> = TESTS.iter().chain(of_release).copied().filter(is_chosen).collect();
    if let Some(part) = arguments.only.iter().find(|part| !tests.iter().any(|test| test.0.contains(*part))) {
        return Err(format!("no test has \"{part}\" in its name").into());
    }
    let passed = if arguments.apart {
        run(&tests)?
    } else if let Err(error) = shell::run(&format!("unshare {} dockerd --version", APART.join(" "))) {
        println!("these tests need root and dockerd: {error}");
        println!("test result: ok. 0 passed; 0 failed; {} ignored", tests.len());
        env::var("CI").as_deref() != Ok("true")
    } else {
        run_apart(&arguments.package, arguments.release.as_deref())?
    };
    Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs this program again in an empty folder, with the variables that the tests' commands use.
fn run_apart(package: &Path, release: Option<&Path>) -> Outcome<bool> {
    let dir = tempfile::Builder::new().prefix("milena-containers").tempdir()?;
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut again = Command::new("setpriv");
    // The first process must collect orphans, as a shell does.
    again.args(["--pdeathsig", "KILL", "unshare"]).args(APART).args(["bash", "-c", "\"$0\" \"$@\" --apart; exit"]);
    again.arg(env::current_exe()?).args(env::args_os().skip(1)).current_dir(dir.path());
    again.env_clear().env("PATH", env::var("PATH")?).env("HOME", dir.path());
    for name in ["MILENA_BIN", "MILENA_TOOLS"] {
        again.env(name, Path::new(&env::var_os(name).ok_or(format!("{name} is not set"))?).canonicalize()?);
    }
    again.env("PACKAGE", package.canonicalize()?).env("FILES", here.join("files")).env("WORKSPACE", here.join("../.."));
    if let Some(release) = release {
        again.env("RELEASE", release.canonicalize()?).env("VERSION", env!("CARGO_PKG_VERSION"));
    }
    Ok(again.envs(engine::VARIABLES).status()?.success())
}

fn run(tests: &[Test]) -> Outcome<bool> {
    let started = Instant::now();
    let engine = engine::Engine::start()?;
    println!("the engine and the image <{:.3}s>", started.elapsed().as_secs_f64());
    let mut failed = 0;
    for (name, test) in tests {
        let started = Instant::now();
        match test() {
            Ok(()) => println!("test {name} ... ok <{:.3}s>", started.elapsed().as_secs_f64()),
            Err(error) => {
                println!("{error}\n{}\ntest {name} ... FAILED", engine::logs()?);
                failed += 1;
            }
        }
        engine::remove_containers()?;
    }
    engine.stop()?;
    let verdict = if failed == 0 { "ok" } else { "FAILED" };
    println!("test result: {verdict}. {} passed; {failed} failed; 0 ignored", tests.len() - failed);
    Ok(failed == 0)
}
