//! The program's own `getrandom` takes the place of the system's. Some crates look for it by its name while they run.

fn main() {
    println!("cargo::rustc-link-arg=-rdynamic");
}
