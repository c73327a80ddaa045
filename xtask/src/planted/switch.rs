// The copy of the tree gets these functions, which its planted bugs call.

/// Whether this process has the bug.
pub fn has_bug(name: &str) -> bool {
    static CHOSEN: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    CHOSEN.get_or_init(|| std::env::var("MILENA_PLANTED_BUG").unwrap_or_default()) == name
}

/// Whether the name of an open file ends with this extension.
pub fn has_extension(file: &impl std::os::fd::AsRawFd, extension: &str) -> bool {
    let path = std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()));
    path.is_ok_and(|path| path.extension().is_some_and(|found| found == extension))
}
