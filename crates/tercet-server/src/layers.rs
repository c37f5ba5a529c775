//! Checks that the modules use each other only as the drawing in `lib.rs` says.

use std::fs;
use std::path::{Path, PathBuf};

/// The layers from the top down. Each has groups of modules. A module may use its own group and the
/// layers below, but no other group of its layer.
const LAYERS: [&[&[&str]]; 6] = [
    &[&["run", "embedded", "for_fuzzing", "port"]],
    &[&["grpc"], &["http"], &["xmlrpc"], &["kafka"]],
    &[&["net"]],
    &[&["service"], &["driver"]],
    &[&["command"]],
    &[&[
        "budget", "config", "history", "lab", "metrics", "peer", "protocol", "security", "threads",
    ]],
];

/// Returns the number of a module's layer, and that of its group in the layer.
fn place_of(module: &str) -> Option<(usize, usize)> {
    LAYERS.iter().enumerate().find_map(|(layer, groups)| {
        Some((layer, groups.iter().position(|group| group.contains(&module))?))
    })
}

/// A name that is not in the table, such as an export of `lib.rs`, would hide its layer.
fn may_use(user: &str, used: &str) -> bool {
    let (Some(from), Some(to)) = (place_of(user), place_of(used)) else { return false };
    // Only `run` starts the driver. All others reach it through commands.
    (from == to || from.0 < to.0) && (used != "driver" || matches!(user, "driver" | "run"))
}

/// Returns the forbidden names in a file that is so many modules below the root. Its tests may use any.
fn violations(module: &str, depth: usize, source: &str) -> Vec<String> {
    let code = source.lines().take_while(|line| !line.ends_with("mod tests {"));
    let code = code.filter(|line| !line.trim_start().starts_with("//"));
    let code =
        code.map(|line| line.replace(&"super::".repeat(depth), "crate::")).collect::<String>();
    let first_name =
        |path: &str| path.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
    let mut names = Vec::<String>::new();
    for path in code.split("crate::").skip(1) {
        match path.strip_prefix('{').and_then(|list| list.split_once(';')) {
            Some((list, _)) => names.extend(list.split(',').map(str::trim).map(first_name)),
            None => names.push(first_name(path)),
        }
    }
    names.retain(|name| !name.is_empty() && !may_use(module, name));
    names
}

fn files_in(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| files_in(&entry.unwrap().path())).collect(),
        Err(_) => vec![path.to_owned()],
    }
}

#[test]
fn no_module_uses_one_above_or_beside_it() {
    let (root, mut found) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), Vec::new());
    for file in files_in(&root) {
        let Some(name) = file.strip_prefix(&root).unwrap().to_str().unwrap().strip_suffix(".rs")
        else {
            continue;
        };
        let path: Vec<&str> = name.split('/').filter(|part| *part != "mod").collect();
        if !matches!(path[..], ["lib" | "layers"] | [.., "tests"]) {
            assert!(place_of(path[0]).is_some(), "give {name}.rs a layer");
            let used = violations(path[0], path.len(), &fs::read_to_string(&file).unwrap());
            found.extend(used.iter().map(|used| format!("{name}.rs uses {used}")));
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn a_forbidden_use_is_found() {
    let source =
        "use crate::{net, http::json};\nuse super::super::port;\nfn f() { crate::driver::g() }";
    assert_eq!(violations("grpc", 2, source), ["http", "port", "driver"]);
}
