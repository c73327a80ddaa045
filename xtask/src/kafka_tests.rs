//! `cargo xtask kafka-tests`: runs Apache Kafka's own integration tests, from its published jars, against Milena.
//!
//! `compat-tests/kafka-tests` has the list of classes, the expected verdicts and the Java code that starts Milena.
//!
//! The client and Streams tests are from 4.3.1, the newest published. Each class runs in a network namespace. Logs are
//! in `target/kafka-tests/cases`.

mod expected;

use std::{
    env, fs,
    num::NonZeroUsize,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use crate::{
    alone::tested_broker,
    kafka_diff,
    shell::{Outcome, print_line, run, run_reading, say, workspace},
    tally::print_result,
    tools::{Tools, javac},
};
use expected::Expected;

/// Runs the rest of the command line with the loopback interface up.
const WITH_LOOPBACK: &str = r#"ip link set lo up && exec "$@""#;

/// What to run.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Without them, all classes in compat-tests/kafka-tests/classes. Those need no package. In METHOD, `*` is any text.
    #[arg(value_name = "CLASS[#METHOD]")]
    selected: Vec<String>,
    /// Runs the tests against Apache Kafka. Every case is then expected to pass.
    #[arg(long)]
    on_kafka: bool,
    /// How many classes run at the same time, each in a JVM of its own.
    #[arg(long, default_value = "3")]
    jobs: NonZeroUsize,
    /// Only compiles the Java code, with warnings as errors.
    #[arg(long)]
    lint: bool,
}

/// Says whether every case ended as expected.
pub(crate) fn run_selected(options: &Options) -> Outcome<bool> {
    let sources = workspace().join("compat-tests/kafka-tests");
    let work = workspace().join(if options.lint { "target/kafka-tests-lint" } else { "target/kafka-tests" });
    let jars = Tools::at_default().install_kafka_tests()?.join("*");
    if work.exists() {
        fs::remove_dir_all(&work)?;
    }
    // The runners note there which classes they have begun.
    fs::create_dir_all(work.join("taken"))?;
    let parts: &[&str] = if options.on_kafka { &["runner"] } else { &["runner", "harness"] };
    let recorders = ["broker/base/jvm/testdata", "broker/base/tls/testdata/table", kafka_diff::SOURCES];
    let recorders = recorders.into_iter().filter(|_| options.lint);
    let dirs = parts.iter().map(|part| sources.join(part)).chain(recorders.map(|dir| workspace().join(dir)));
    compile(&dirs.collect::<Vec<_>>(), &jars, &work.join("classes"))?;
    if options.lint {
        return Ok(true);
    }

    let selected = selected(&fs::read_to_string(sources.join("classes"))?, &options.selected);
    let mut expected = Expected::parse(&fs::read_to_string(sources.join("expected"))?)?;
    let mut properties = vec![
        format!("-Dlog4j2.configurationFile={}", sources.join("runner/log.properties").display()),
        format!("-Dskipped={}", expected.skipped().join(",")),
    ];
    if options.on_kafka {
        expected = Expected::default();
    } else {
        properties.push(format!("-Dmilena={}", tested_broker()?.display()));
    }
    // Our classes come first, so that they hide those of Kafka with the same names.
    let class_path = env::join_paths([work.join("classes"), sources.join("runner"), jars])?;

    let run_job = |job: usize| {
        let dir = work.join(format!("job-{job}"));
        // A network of its own: some tests dial fixed ports and made-up hosts.
        let mut java = Command::new("unshare");
        java.args(["--net", "sh", "-c", WITH_LOOPBACK, "-", "java"]).current_dir(&dir);
        java.args(["-Xmx2g", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]).args(&properties);
        java.arg(format!("-Djava.io.tmpdir={}", dir.join("tmp").display()));
        java.arg("-cp").arg(&class_path).arg("milena.Runner").args(&selected);
        verdicts(&mut java, &dir, &expected).map_err(|error| error.to_string())
    };
    let lines = thread::scope(|scope| {
        let count = options.jobs.get().min(selected.len());
        let jobs: Vec<_> = (0..count).map(|job| scope.spawn(move || run_job(job))).collect();
        jobs.into_iter().map(|job| job.join().expect("a job does not panic")).collect::<Result<Vec<_>, _>>()
    });
    let lines = lines?.concat();

    let whole_classes: Vec<&str> = selected.iter().filter(|name| !name.contains('#')).map(|name| short(name)).collect();
    let surprises = expected.surprises(&lines, &whole_classes);
    say(&format!("{} cases, {} unexpected; logs are in {}", lines.len(), surprises.len(), work.display()));
    for surprise in &surprises {
        print_line(surprise);
    }
    Ok(print_result(lines.len().saturating_sub(surprises.len()), surprises.len()))
}

/// Runs one JVM in `dir`, and returns its lines. Prints each surprise at once.
fn verdicts(java: &mut Command, dir: &Path, expected: &Expected) -> Outcome<Vec<String>> {
    fs::create_dir_all(dir.join("tmp"))?;
    let mut lines = Vec::new();
    let has_ended = run_reading(java, |line| {
        if let Some(surprise) = expected.surprise(line) {
            say(&surprise);
        }
        lines.push(line.to_owned());
    })?;
    fs::remove_dir_all(dir.join("tmp"))?;
    if !has_ended {
        return Err(format!("the tests did not run to their end; see {}", dir.join("output").display()).into());
    }
    Ok(lines)
}

fn compile(dirs: &[PathBuf], jars: &Path, classes: &Path) -> Outcome {
    let mut javac = javac();
    javac.arg("-cp").arg(jars).arg("-d").arg(classes);
    for dir in dirs {
        let paths = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<Outcome<Vec<_>>>()?;
        javac.args(paths.iter().filter(|path| path.extension().is_some_and(|extension| extension == "java")));
    }
    run(&mut javac)
}

/// The arguments with the packages of their classes; all listed classes if there is no argument.
fn selected(list: &str, arguments: &[String]) -> Vec<String> {
    let listed = list.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    if arguments.is_empty() {
        return listed.map(str::to_owned).collect();
    }
    let with_package = |argument: &String| {
        let (class, method) = class_and_method(argument);
        let mut classes = listed.clone().map(|line| class_and_method(line).0);
        format!("{}{method}", classes.find(|listed| short(listed) == class).unwrap_or(class))
    };
    arguments.iter().map(with_package).collect()
}

/// The method keeps its `#`, and may be empty.
fn class_and_method(name: &str) -> (&str, &str) {
    name.split_at(name.find('#').unwrap_or(name.len()))
}

/// A class without its package.
fn short(class: &str) -> &str {
    class.rsplit('.').next().unwrap_or(class)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_listed_class_needs_no_package() {
        let list = "# requests\na.b.OneTest\n\na.OtherTest#testOne\n";
        assert_eq!(selected(list, &[]), ["a.b.OneTest", "a.OtherTest#testOne"]);
        let arguments = ["OneTest#test*", "OtherTest", "c.NewTest"].map(str::to_owned);
        assert_eq!(selected(list, &arguments), ["a.b.OneTest#test*", "a.OtherTest", "c.NewTest"]);
    }

    #[test]
    fn the_expected_verdicts_are_about_listed_classes() {
        let listed = selected(include_str!("../../compat-tests/kafka-tests/classes"), &[]);
        let classes: BTreeSet<&str> = listed.iter().map(|line| short(class_and_method(line).0)).collect();
        assert_eq!(
            classes.len(),
            listed.len(),
            "the names of cases have no package, so classes must differ without it"
        );
        let expected = Expected::parse(include_str!("../../compat-tests/kafka-tests/expected")).unwrap();
        assert_eq!(expected.classes().filter(|class| !classes.contains(class)).collect::<Vec<_>>(), [""; 0]);
    }
}
