//! Running other programs: each command is printed before it runs, its output is shown while it
//! runs, and kept where somebody wants to count in it.

use std::{
    error::Error,
    fmt, fs,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// What every task returns: the message is printed once, by `main`.
pub(crate) type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// A program ended with something other than success.
#[derive(Debug)]
pub(crate) struct Failed {
    what: String,
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "failed: {}", self.what)
    }
}

impl Error for Failed {}

/// The root of the workspace, wherever the task is started from.
pub(crate) fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask lies inside the workspace").to_path_buf()
}

/// `cargo`, the one that runs this task, in the root of the workspace.
pub(crate) fn cargo<'a>(arguments: impl IntoIterator<Item = &'a str>) -> Command {
    cargo_at(Path::new(&std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into())), arguments)
}

/// The `cargo` at this path, in the root of the workspace.
pub(crate) fn cargo_at<'a>(program: &Path, arguments: impl IntoIterator<Item = &'a str>) -> Command {
    let mut command = Command::new(program);
    command.args(arguments).current_dir(workspace());
    // These describe this program. The build script of `ring` watches them, and would have all that uses it built again.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
            command.env_remove(name);
        }
    }
    command
}

/// This program once more. A build may have replaced its file meanwhile.
pub(crate) fn xtask(arguments: &[&str]) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.args(arguments);
    command
}

/// Creates a folder, after removing the one of an earlier run.
pub(crate) fn empty_dir(dir: PathBuf) -> Outcome<PathBuf> {
    if dir.exists() {
        fs::remove_dir_all(&dir)?;
    }
    fs::create_dir_all(&dir)?;
    Ok(dir)
}

/// Runs `command` with its output on ours.
pub(crate) fn run(command: &mut Command) -> Outcome {
    say(&describe(command));
    if command.status()?.success() {
        return Ok(());
    }
    Err(Box::new(Failed { what: describe(command) }))
}

/// Runs `command`, hands every line of its standard output to `on_line` and prints it. Says whether it succeeded.
pub(crate) fn run_reading(command: &mut Command, mut on_line: impl FnMut(&str)) -> Outcome<bool> {
    say(&describe(command));
    let mut child = command.stdout(Stdio::piped()).spawn()?;
    let stdout = child.stdout.take().ok_or("no pipe to the child")?;
    // Programs that write at the same time may cut each other's characters in two.
    for line in BufReader::new(stdout).split(b'\n') {
        let line = line?;
        let line = String::from_utf8_lossy(&line);
        print_line(&line);
        on_line(&line);
    }
    Ok(child.wait()?.success())
}

/// The standard output of `command`, or none if it cannot be run or fails.
pub(crate) fn output_of(command: &mut Command) -> Option<String> {
    let output = command.stderr(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// The files of the workspace that git does not ignore.
pub(crate) fn files_in_git() -> Outcome<Vec<String>> {
    let arguments = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"];
    let files = output_of(Command::new("git").args(arguments).current_dir(workspace())).ok_or("no git ls-files")?;
    // Git still lists a file that was removed.
    Ok(files.split('\0').filter(|file| workspace().join(file).is_file()).map(str::to_owned).collect())
}

/// Whether a program of this name is in `PATH`.
pub(crate) fn is_installed(program: &str) -> bool {
    std::env::var_os("PATH").is_some_and(|path| {
        std::env::split_paths(&path).chain(["/usr/sbin".into(), "/sbin".into()]).any(|dir| dir.join(program).is_file())
    })
}

/// One line about what the task is doing.
pub(crate) fn say(text: &str) {
    print_line(&format!("==> {text}"));
}

#[expect(clippy::print_stdout, reason = "the output of a task is its standard output")]
pub(crate) fn print_line(line: &str) {
    println!("{line}");
}

fn describe(command: &Command) -> String {
    let mut text = Path::new(command.get_program()).file_name().unwrap_or_default().to_string_lossy().into_owned();
    for argument in command.get_args() {
        text.push(' ');
        text.push_str(&argument.to_string_lossy());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_is_no_text_is_read_all_the_same() {
        let mut lines = Vec::new();
        let mut command = Command::new("printf");
        let succeeded = run_reading(command.arg(r"a\377b\nc\n"), |line| lines.push(line.to_owned())).unwrap();
        assert!(succeeded);
        assert_eq!(lines, ["a\u{fffd}b", "c"]);
    }
}
