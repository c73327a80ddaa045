//! Which module may use which, where Cargo cannot check that.

#[path = "documents/main.rs"]
mod documents;
mod removals;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// The folders whose crates each folder may use, besides its own and `protocol`. The program may use all of them.
const LAYERS: [(&str, &[&str]); 7] = [
    ("protocol", &[]),
    ("broker/storage", &[]),
    ("broker/base", &["controller/metadata"]),
    ("controller", &["broker/base", "broker/storage"]),
    ("broker/logic", &["broker/base", "broker/storage", "controller/metadata"]),
    ("broker/node", &["broker/base", "broker/storage", "broker/logic", "controller"]),
    ("broker/clients", &["broker/base", "broker/logic", "broker/storage", "controller/metadata"]),
];

/// The crates in a list of the workspace's manifest, with each `*` expanded.
fn listed(key: &str) -> Vec<String> {
    let (_, rest) = include_str!("../../Cargo.toml").split_once(&format!("\n{key} = [")).expect("the list is there");
    let entries = rest.split(']').next().unwrap_or_default().split('"').skip(1).step_by(2);
    entries.flat_map(|entry| entry.strip_suffix("/*").map_or_else(|| vec![entry.to_owned()], crates_in)).collect()
}

fn crates_in(group: &str) -> Vec<String> {
    let entries = fs::read_dir(in_workspace(group)).expect("the group is in this workspace");
    let paths = entries.map(|entry| format!("{group}/{}", entry.expect("a readable entry").file_name().display()));
    let mut crates: Vec<_> = paths.filter(|path| in_workspace(path).join("src").is_dir()).collect();
    crates.sort();
    crates
}

fn product() -> Vec<String> {
    let mut members = listed("members");
    members.retain(|member| !["broker/testing", "compat-tests", "xtask"].iter().any(|it| member.starts_with(it)));
    members
}

/// The source files of these crates.
fn sources_of(crates: impl IntoIterator<Item = String>) -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let folder = |member: String| match member.strip_prefix("broker") {
        Some(rest) => root.join(rest.trim_start_matches('/')),
        None => in_workspace(&member),
    };
    crates.into_iter().flat_map(|member| sources(&folder(member).join("src"))).collect()
}

/// The source files of `broker/node`, of `broker/storage` and of the program.
fn code_of_a_node() -> Vec<PathBuf> {
    sources_of(crates_in("broker/node").into_iter().chain(["broker/storage", "broker"].map(str::to_owned)))
}

fn in_workspace(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

fn sources(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).expect("the folder is in this workspace") {
        let path = entry.expect("a readable entry").path();
        if path.is_dir() {
            found.extend(sources(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// Every `use` line below `folder` that names `what`, with its file.
fn uses(folder: &str, what: &str) -> Vec<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
    let mut found = Vec::new();
    for path in sources(&root) {
        let text = fs::read_to_string(&path).expect("a source file is text");
        let lines = text.lines().filter(|line| line.trim_start().starts_with("use ") && line.contains(what));
        found.extend(lines.map(|line| {
            format!("{}: {}", path.strip_prefix(&root).expect("it was found below").display(), line.trim())
        }));
    }
    found
}

#[test]
fn handlers_do_not_import_each_other() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("node/server/src/handlers");
    let table = fs::read_to_string(root.join("mod.rs")).expect("the table of the APIs is there");
    let module = |line: &str| Some(line.split_once(" => ")?.1.split_once(" (")?.0.to_owned());
    let names: Vec<String> = table.lines().filter_map(module).collect();
    assert!(names.len() > 20, "handlers are where this test looks");
    let wrong: Vec<String> =
        names.iter().flat_map(|name| uses("node/server/src/handlers", &format!("super::{name}"))).collect();
    assert!(wrong.is_empty(), "what two handlers share belongs into a module of its own or a layer below: {wrong:#?}");
}

#[test]
fn nothing_but_the_server_imports_handlers() {
    let mut imports = module_imports("node/server/src");
    imports.retain(|_, names| names.contains("handlers"));
    assert_eq!(imports.into_keys().collect::<Vec<_>>(), ["server"]);
}

/// The other layers are crates, or follow from the rule against circles.
#[test]
fn share_groups_and_coordinators_do_not_know_the_node() {
    let imports = module_imports("node/server/src");
    assert!(!imports["share"].contains("node") && !imports["coordinators"].contains("node"));
}

/// The folders of the workspace's crates that this crate needs outside its tests.
fn dependencies(member: &str) -> Vec<&'static str> {
    let manifest = fs::read_to_string(in_workspace(member).join("Cargo.toml")).expect("a member has a manifest");
    let sections = manifest.split("\n[").filter(|section| section.starts_with("dependencies]"));
    let names: Vec<&str> = sections.flat_map(str::lines).filter_map(|line| line.split(['.', ' ']).next()).collect();

    let lines = include_str!("../../Cargo.toml").lines().filter(|line| line.starts_with("milena-"));
    let crates = lines.filter_map(|line| line.split_once(" = { path = \""));
    crates.filter(|(name, _)| names.contains(name)).filter_map(|(_, rest)| rest.split('"').next()).collect()
}

#[test]
fn a_crate_uses_only_the_layers_below_its_folder() {
    assert!(dependencies("broker/node/replica").contains(&"broker/storage"), "the manifests are understood");
    for member in product().iter().filter(|member| *member != "broker") {
        let layer = LAYERS.iter().find(|(folder, _)| member.starts_with(folder));
        let (own, below) = layer.unwrap_or_else(|| panic!("{member} is in no layer"));
        let mut wrong = dependencies(member);
        wrong.retain(|used| ![*own, "protocol"].iter().chain(*below).any(|folder| used.starts_with(folder)));
        assert!(wrong.is_empty(), "{member} must not use {wrong:?}");
    }
}

#[test]
fn the_readme_of_a_group_names_each_of_its_crates() {
    for member in listed("members") {
        let Some((group, name)) = member.strip_prefix("broker/").and_then(|it| it.split_once('/')) else { continue };
        let readme = fs::read_to_string(in_workspace(&format!("broker/{group}/README.md"))).unwrap();
        assert!(readme.contains(&format!("| [`{name}`]")), "broker/{group}/README.md has no row for {name}");
    }
}

#[test]
fn sockets_have_one_home_and_raft_another() {
    let is_above_sockets =
        |member: &String| !member.starts_with("broker/base") && !member.starts_with("broker/clients");
    let mut files =
        sources_of(product().into_iter().filter(is_above_sockets).chain(["broker/base/object-store".to_owned()]));
    files.retain(|path| ["TcpListener", "TcpStream", "UdpSocket"].iter().any(|name| code(path).contains(name)));
    assert!(files.is_empty(), "sockets belong into broker/base/net: {files:#?}");

    let wrong: Vec<String> =
        uses("../controller/src", "openraft").into_iter().filter(|line| !line.starts_with("raft/")).collect();
    assert!(wrong.is_empty(), "only controller/src/raft names openraft: {wrong:#?}");
}

#[test]
fn calls_of_linux_stay_behind_one_boundary_in_each_crate() {
    let words =
        "memmap2 os::linux target_os target_env \"/proc \"/sys/ sendfile( preadv2( fallocate( fstatfs( sysinfo( nice(";
    let homes = [
        "base/net/src/lib.rs",
        "base/net/src/platform/linux.rs",
        "base/system/src/lib.rs",
        "base/system/src/linux.rs",
        // It reads the mounts of a container.
        "src/cli/docker/setup.rs",
        "storage/src/disk/linux/mod.rs",
        "storage/src/disk/linux/resident.rs",
        "storage/src/disk.rs",
    ];
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut files = sources_of(product());
    files.retain(|path| {
        let code = code(path);
        !path.to_string_lossy().ends_with("tests.rs") && words.split(' ').any(|word| code.contains(word))
    });
    files.sort();
    assert_eq!(files, homes.map(|home| root.join(home)), "call what only Linux has from one of these modules");
}

/// So no config and no request can give a node a rule of `milena dev`.
#[test]
fn only_a_launcher_sets_rules_and_one_place_applies_them() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let files_with = |word: &str| {
        let files = code_of_a_node().into_iter().filter(|path| code(path).contains(word));
        files.map(|path| path.strip_prefix(root).unwrap().display().to_string()).collect::<Vec<_>>()
    };
    assert_eq!(files_with("interceptor::install("), ["src/cli/local/launched.rs"]);
    assert_eq!(files_with("Faults::new("), ["src/cli/local/launched.rs"]);
    assert_eq!(files_with("follow_launcher"), ["src/cli/local/launched.rs", "src/cli.rs"]);
    assert_eq!(files_with("interceptor::installed("), ["node/server/src/server/connection.rs"]);
}

/// A tool with its own default would ignore the cluster of `milena dev`.
#[test]
fn the_default_addresses_of_the_tools_are_in_one_place() {
    let mut files = sources_of(crates_in("broker/clients"));
    files.retain(|path| ["\"localhost:9092", "\"http://localhost:8081"].iter().any(|it| code(path).contains(it)));
    assert_eq!(files, [Path::new(env!("CARGO_MANIFEST_DIR")).join("clients/client/src/defaults.rs")]);
}

/// The client knows the versions and the errors of each request, so that all tools treat them alike.
#[test]
fn only_the_client_builds_the_requests_of_the_tools() {
    let builds_request = |path: &PathBuf| {
        let code = code(path);
        ["Request::default()", "request_for_", ".call_up_to(", "client.call(", ".call(To::"]
            .iter()
            .any(|it| code.contains(it))
    };
    let (client, others): (Vec<_>, Vec<_>) =
        crates_in("broker/clients").into_iter().partition(|it| it.ends_with("/client"));
    assert!(sources_of(client).iter().any(builds_request), "requests look as this test expects");
    assert_eq!(sources_of(others).into_iter().filter(builds_request).collect::<Vec<_>>(), Vec::<PathBuf>::new());
}

#[test]
fn the_console_escapes_all_text() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("clients/console/src");
    let is_unescaped = |path: &PathBuf| ["PreEscaped", ".0.push"].iter().any(|word| code(path).contains(word));
    let templates = sources(&root).into_iter().filter(|path| code(path).contains("maud"));
    assert_eq!(templates.filter(is_unescaped).collect::<Vec<_>>(), Vec::<PathBuf>::new());
}

/// The part of a source file that is no comment and no test.
fn code(path: &Path) -> String {
    let text = fs::read_to_string(path).expect("a source file is text");
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    code.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

/// The first names after every `crate::`: one, or each of a group in braces.
fn named_from_the_crate(code: &str) -> BTreeSet<String> {
    let name = |text: &str| text.chars().take_while(|char| char.is_alphanumeric() || *char == '_').collect::<String>();
    let mut names = BTreeSet::new();
    for (at, start) in code.match_indices("crate::") {
        let rest = &code[at + start.len()..];
        let Some(group) = rest.strip_prefix('{') else {
            names.insert(name(rest));
            continue;
        };
        let mut depth = 1;
        for item in group.split_inclusive([',', '{', '}']) {
            if depth == 1 {
                names.insert(name(item.trim_start()));
            }
            depth += i32::from(item.ends_with('{')) - i32::from(item.ends_with('}'));
            if depth == 0 {
                break;
            }
        }
    }
    names.remove("");
    names
}

/// What each module at the top of a crate takes from the others.
fn module_imports(folder: &str) -> BTreeMap<String, BTreeSet<String>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
    let mut imports: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for path in sources(&root).iter().filter(|path| !path.ends_with("tests.rs")) {
        let below = path.strip_prefix(&root).expect("it was found below");
        let module = below.components().next().expect("a file has a name").as_os_str().to_string_lossy();
        let module = module.trim_end_matches(".rs").to_owned();
        imports.entry(module).or_default().extend(named_from_the_crate(&code(path)));
    }
    let modules: BTreeSet<String> = imports.keys().cloned().collect();
    let lib = code(&root.join("lib.rs"));
    // lib.rs says `pub use module::Name;` for a name that is no module.
    let home = |name: &str| {
        let mut exports = lib.lines().filter_map(|line| line.strip_prefix("pub use ")?.split_once("::"));
        let has_name =
            |text: &str| text.split(|char: char| !char.is_alphanumeric() && char != '_').any(|word| word == name);
        exports.find(|(_, names)| has_name(names)).map_or("lib", |(module, _)| module).to_owned()
    };
    for (module, names) in &mut imports {
        *names = names.iter().map(|name| modules.get(name).cloned().unwrap_or_else(|| home(name))).collect();
        names.remove(module);
    }
    imports
}

/// The modules that are left once those that import nobody left and those that nobody left imports are gone.
fn circles(mut imports: BTreeMap<String, BTreeSet<String>>) -> BTreeMap<String, BTreeSet<String>> {
    loop {
        let imported: BTreeSet<String> = imports.values().flatten().cloned().collect();
        let count = imports.len();
        imports.retain(|module, names| !names.is_empty() && imported.contains(module));
        let modules: BTreeSet<String> = imports.keys().cloned().collect();
        for names in imports.values_mut() {
            names.retain(|name| modules.contains(name));
        }
        if imports.len() == count {
            return imports;
        }
    }
}

/// The modules that are in circles today. This list may only shrink.
const KNOWN_CIRCLES: [&str; 5] = [
    "protocol: legacy messages",
    "broker/base/tls: ecdsa names stores trust",
    "broker/logic/tier: catalog index",
    "broker/clients/console: view visit",
    "broker/clients/doctor: access cluster command diagnosis kinds output report way",
];

#[test]
fn modules_do_not_import_each_other_in_circles() {
    let (mut with_imports, mut found) = (0, Vec::new());
    for member in product() {
        let folder = format!("../{member}/src");
        let imports = module_imports(&folder);
        with_imports += usize::from(imports.values().any(|names| !names.is_empty()));
        let modules: Vec<String> = circles(imports).into_keys().collect();
        found.extend((!modules.is_empty()).then(|| format!("{member}: {}", modules.join(" "))));
    }
    assert_eq!(found, KNOWN_CIRCLES, "move what two modules share into the lower one");
    assert!(with_imports > 20, "most crates have modules that import others");
}

#[test]
fn a_circle_is_found_among_modules_that_are_in_none() {
    let imports = |lines: &[(&str, &str)]| {
        let mut imports: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (module, code) in lines {
            imports.insert((*module).to_owned(), named_from_the_crate(code));
        }
        imports
    };
    let top = ("top", "use crate::{one::{A, B}, base};");
    let base = ("base", "");
    let line = circles(imports(&[top, ("one", "use crate::two::C;"), ("two", "crate::base::d()"), base]));
    assert!(line.is_empty(), "{line:?}");
    let circle = circles(imports(&[top, ("one", "use crate::two::C;"), ("two", "use crate::{base, one::A};"), base]));
    assert_eq!(circle.into_keys().collect::<Vec<_>>(), ["one", "two"]);
}

#[test]
fn plain_cargo_test_runs_every_crate_of_the_product() {
    assert_eq!(listed("default-members"), product());
}

/// Rustdoc would start for each crate and find nothing, so the crates have `doctest = false`.
#[test]
fn no_comment_has_an_example_that_no_test_runs() {
    for path in sources_of(listed("members")) {
        let text = fs::read_to_string(&path).unwrap();
        let comments =
            text.lines().map(str::trim).filter_map(|line| line.strip_prefix("/// ").or(line.strip_prefix("//! ")));
        for opening in comments.filter(|line| line.starts_with("```")).step_by(2) {
            assert_eq!(opening, "```text", "make the example in {} a test", path.display());
        }
    }
}

#[test]
fn clippy_bans_clocks_in_the_crates_that_only_decide() {
    let others = ["protocol", "controller/metadata", "broker/storage", "broker/base/metrics", "broker/base/sasl"];
    for member in crates_in("broker/logic").into_iter().chain(others.map(str::to_owned)) {
        // Clippy reads only the nearest file.
        let bans = in_workspace(&member).ancestors().find_map(|it| fs::read_to_string(it.join("clippy.toml")).ok());
        let bans = bans.unwrap_or_default();
        assert!(bans.contains("Instant::now") && bans.contains("SystemTime::now"), "{member} may read clocks");
    }
}

/// The code of these files, without those that name keys and do not act on them.
fn readers(mut files: Vec<PathBuf>) -> String {
    let names_only = [
        "rules",
        "key_classes",
        "dynamic",
        "shipped",
        "legacy",
        "describe",
        "definitions",
        "group_config",
        "alter_configs",
    ];
    files.retain(|path| !names_only.contains(&&*path.file_stem().expect("a file has a name").to_string_lossy()));
    files.iter().map(|path| code(path)).collect()
}

#[test]
fn every_key_is_read_or_says_why_it_has_no_effect() {
    let others =
        ["broker/base/sasl", "broker/base/tls", "broker/logic/coordinator", "controller", "controller/metadata"];
    let readers = readers([code_of_a_node(), sources_of(others.map(str::to_owned))].concat());
    let broker = milena::config::broker_keys::broker_keys().map(|key| key.definition.name);
    let broker = broker.map(|name| (name, milena::config::documentation(name).unwrap()));
    let topic = milena_metadata::topic_config::TOPIC_CONFIGS.iter();
    let topic = topic.map(|definition| (definition.name, definition.documentation.to_owned()));
    for (name, documentation) in broker.chain(topic) {
        let says_why =
            ["without effect", "no effect", "refuses to start"].iter().any(|text| documentation.contains(text));
        assert!(says_why || readers.contains(&format!("\"{name}\"")), "nothing reads {name}");
    }
}

#[test]
fn every_setting_of_the_broker_is_read() {
    let settings = include_str!("../node/config/src/settings.rs");
    let (_, list) = settings.split_once("\nsettings! {\n").expect("the list of settings");
    let (list, _) = list.split_once("\n}\n").expect("the end of the list");
    let names: Vec<&str> = list
        .lines()
        .filter_map(|line| line.strip_prefix("    ")?.split_once(": ").map(|(name, _)| name))
        .filter(|name| name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_'))
        .collect();
    assert!(names.len() > 30, "settings are where this test looks");
    let is_other = |path: &PathBuf| !path.ends_with("config/src/settings.rs");
    // The log's own types have fields with the names of settings.
    let is_storage = |path: &PathBuf| path.to_string_lossy().contains("storage/src/");
    let others = code_of_a_node().into_iter().filter(|path| is_other(path) && !is_storage(path));
    let others: String = others.map(|path| code(&path)).collect();
    let is_part = |char: char| char.is_ascii_alphanumeric() || char == '_';
    for name in names {
        let field = format!(".{name}");
        let is_read = others.match_indices(&field).any(|(at, _)| !others[at + field.len()..].starts_with(is_part));
        assert!(is_read, "nothing reads the setting {name}");
    }
}

/// Adds a source file to `found`, and the files of all its modules. `folder` has those that have no `#[path]`.
fn add_with_modules(file: &Path, folder: &Path, found: &mut BTreeSet<PathBuf>) {
    found.insert(file.canonicalize().expect("the file of a module exists"));
    let mut named = None;
    for line in fs::read_to_string(file).expect("a source file is text").lines() {
        if let Some(path) = line.strip_prefix("#[path = \"") {
            named = Some(file.with_file_name(path.trim_end_matches("\"]")));
        }
        let Some(name) = line.trim_start_matches("pub(crate) ").strip_prefix("mod ") else { continue };
        let Some(name) = name.strip_suffix(';') else { continue };
        if let Some(file) = named.take() {
            add_with_modules(&file, file.parent().expect("a file has a folder"), found);
        } else {
            let (folder, beside) = (folder.join(name), folder.join(format!("{name}.rs")));
            add_with_modules(&if beside.exists() { beside } else { folder.join("mod.rs") }, &folder, found);
        }
    }
}

/// These crates have `autotests = false`, so Cargo ignores a test file that no `mod` line names.
#[test]
fn every_test_file_belongs_to_a_test_program() {
    for package in [".", "storage", "../controller"] {
        let package = Path::new(env!("CARGO_MANIFEST_DIR")).join(package).canonicalize().unwrap();
        let mut found = BTreeSet::new();
        for program in fs::read_to_string(package.join("Cargo.toml")).unwrap().split("[[test]]").skip(1) {
            let path = program.lines().find_map(|line| line.strip_prefix("path = ")).unwrap();
            let root = package.join(path.trim_matches('"'));
            add_with_modules(&root, root.parent().unwrap(), &mut found);
        }
        let mut left_out = sources(&package.join("tests"));
        left_out.retain(|file| !found.contains(file));
        assert!(left_out.is_empty(), "add a `mod` line to a test program for each of {left_out:#?}");
    }
}
