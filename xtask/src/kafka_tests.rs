//! `cargo xtask kafka-tests`: runs Apache Kafka's own integration tests, from its published jars, against Milena.
//!
//! `compat-tests/kafka-tests` has the list of classes, the expected verdicts and the Java code that starts Milena.

mod expected;

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{
    parts::tested_broker,
    shell::{Outcome, print_line, run, run_reading, say, workspace},
    tools::Tools,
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
    fs::create_dir_all(work.join("tmp"))?;
    let parts: &[&str] = if options.on_kafka { &["runner"] } else { &["runner", "harness"] };
    let recorders = ["broker/jvm/testdata", "broker/tls/testdata/table"].into_iter().filter(|_| options.lint);
    let dirs = parts.iter().map(|part| sources.join(part)).chain(recorders.map(|dir| workspace().join(dir)));
    compile(&dirs.collect::<Vec<_>>(), &jars, &work.join("classes"))?;
    if options.lint {
        return Ok(true);
    }

    let selected = selected(&fs::read_to_string(sources.join("classes"))?, &options.selected);
    let mut expected = Expected::parse(&fs::read_to_string(sources.join("expected"))?)?;
    // A network of its own: some tests dial fixed ports and made-up hosts.
    let mut java = Command::new("unshare");
    java.args(["--net", "sh", "-c", WITH_LOOPBACK, "-", "java"]).current_dir(&work);
    java.args(["-Xmx2g", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]);
    java.arg(format!("-Djava.io.tmpdir={}", work.join("tmp").display()));
    java.arg(format!("-Dlog4j2.configurationFile={}", sources.join("runner/log.properties").display()));
    java.arg(format!("-Dskipped={}", expected.skipped().join(",")));
    if options.on_kafka {
        expected = Expected::default();
    } else {
        java.arg(format!("-Dmilena={}", tested_broker()?.display()));
    }
    // Our classes come first, so that they hide those of Kafka with the same names.
    java.arg("-cp").arg(env::join_paths([work.join("classes"), sources.join("runner"), jars])?);
    java.arg("milena.Runner").args(&selected);

    let mut lines = Vec::new();
    let has_ended = run_reading(&mut java, |line| lines.push(line.to_owned()))?;
    fs::remove_dir_all(work.join("tmp"))?;
    if !has_ended {
        return Err(format!("the tests did not run to their end; see {}", work.join("output").display()).into());
    }

    let whole_classes: Vec<&str> = selected.iter().filter(|name| !name.contains('#')).map(|name| short(name)).collect();
    let surprises = expected.surprises(&lines, &whole_classes);
    say(&format!("{} cases, {} unexpected; logs are in {}", lines.len(), surprises.len(), work.display()));
    for surprise in &surprises {
        print_line(surprise);
    }
    Ok(surprises.is_empty())
}

fn compile(dirs: &[PathBuf], jars: &Path, classes: &Path) -> Outcome {
    let mut javac = Command::new("javac");
    // `path` and `classfile` warn about Kafka's jars.
    javac.args(["-J-XX:TieredStopAtLevel=1", "-proc:none", "-Xlint:all,-path,-classfile", "-Werror"]);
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
        let (class, method) = argument.split_at(argument.find('#').unwrap_or(argument.len()));
        format!("{}{method}", listed.clone().find(|listed| short(listed) == class).unwrap_or(class))
    };
    arguments.iter().map(with_package).collect()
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
        let list = "# requests\na.b.OneTest\n\na.OtherTest\n";
        assert_eq!(selected(list, &[]), ["a.b.OneTest", "a.OtherTest"]);
        let arguments = ["OneTest#test*", "OtherTest", "c.NewTest"].map(str::to_owned);
        assert_eq!(selected(list, &arguments), ["a.b.OneTest#test*", "a.OtherTest", "c.NewTest"]);
    }

    #[test]
    fn the_expected_verdicts_are_about_listed_classes() {
        let listed = selected(include_str!("../../compat-tests/kafka-tests/classes"), &[]);
        let classes: BTreeSet<&str> = listed.iter().map(|class| short(class)).collect();
        assert_eq!(
            classes.len(),
            listed.len(),
            "the names of cases have no package, so classes must differ without it"
        );
        let expected = Expected::parse(include_str!("../../compat-tests/kafka-tests/expected")).unwrap();
        assert_eq!(expected.classes().filter(|class| !classes.contains(class)).collect::<Vec<_>>(), [""; 0]);
    }
}
