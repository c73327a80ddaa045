//! The folders that hold a pod's volumes. A claim is a file system in memory that outlives its pods.

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, chown, symlink},
    path::{Path, PathBuf},
};

use serde_json::{Value, json};

use super::{
    api::{self, Data, items, name_of, string, uid_of},
    network::run,
    spec,
};
use crate::Outcome;

/// Gives each claim the size that it asks for.
pub(super) fn provide_claims() -> Outcome {
    for claim in api::list("persistentvolumeclaims")? {
        let size = string(&claim["spec"]["resources"]["requests"]["storage"]);
        if claim["status"]["capacity"]["storage"] != size {
            let folder = format!("claims/{}", uid_of(&claim));
            let remount = if Path::new(&folder).exists() { "remount," } else { "" };
            fs::create_dir_all(&folder)?;
            run(&format!("mount -t tmpfs -o {remount}mode=755,size={} tmpfs {folder}", size.trim_end_matches('i')))?;
            let status = json!({"status": {"phase": "Bound", "capacity": {"storage": size}}});
            api::call("PATCH", &format!("persistentvolumeclaims/{}/status", name_of(&claim)), &status)?;
        }
    }
    Ok(())
}

/// The folder of a pod. Each volume is a folder or a link in `volumes` below it.
pub(super) fn home(pod: &Value) -> PathBuf {
    Path::new("pods").join(uid_of(pod))
}

/// Creates the volumes of a pod, or brings their files up to date. Fails while a source is missing.
pub(super) fn update(pod: &Value) -> Outcome {
    let group = pod["spec"]["securityContext"]["fsGroup"].as_u64().map(|group| group as u32);
    let volumes = home(pod).join("volumes");
    fs::create_dir_all(&volumes)?;
    for volume in items(&pod["spec"]["volumes"]) {
        let folder = volumes.join(string(&volume["name"]));
        if let Some(claim) = volume["persistentVolumeClaim"]["claimName"].as_str() {
            if !folder.exists() {
                attach(claim, &folder, group)?;
            }
        } else if volume["emptyDir"].is_object() {
            create_folder(&folder, 0o777)?;
        } else {
            project(pod, volume, &folder, group)?;
        }
    }
    Ok(())
}

pub(super) fn create_folder(folder: &Path, mode: u32) -> Outcome {
    fs::create_dir_all(folder)?;
    set_mode(folder, mode)
}

pub(super) fn set_mode(path: &Path, mode: u32) -> Outcome {
    Ok(fs::set_permissions(path, fs::Permissions::from_mode(mode))?)
}

fn attach(name: &str, link: &Path, group: Option<u32>) -> Outcome {
    let claim = api::get(&format!("persistentvolumeclaims/{name}"))?;
    if claim["status"]["phase"] != "Bound" {
        return Err(format!("the claim {name} is not bound").into());
    }
    let folder = Path::new("claims").join(uid_of(&claim)).canonicalize()?;
    if group.is_some() {
        chown(&folder, None, group)?;
        set_mode(&folder, 0o2775)?;
    }
    Ok(symlink(folder, link)?)
}

/// Writes changed files into a new folder, and swaps the link `..data`, as the kubelet does.
fn project(pod: &Value, volume: &Value, folder: &Path, group: Option<u32>) -> Outcome {
    let sources = volume["projected"]["sources"].as_array().map_or(std::slice::from_ref(volume), Vec::as_slice);
    let mut files = Data::new();
    for source in sources {
        files.append(&mut read(pod, source, folder)?);
    }
    let earlier = fs::read_link(folder.join("..data")).ok();
    if earlier.is_some() && files.iter().all(|(name, bytes)| fs::read(folder.join(name)).is_ok_and(|it| it == *bytes)) {
        return Ok(());
    }

    let mode = ["projected", "secret", "configMap"].into_iter().find_map(|kind| volume[kind]["defaultMode"].as_u64());
    let mode = mode.unwrap_or(0o644) as u32 | if group.is_some() { 0o440 } else { 0 };
    let version = format!("..{}", rand::random::<u64>());
    create_folder(folder, 0o755)?;
    create_folder(&folder.join(&version), 0o755)?;
    for (name, bytes) in &files {
        let file = folder.join(&version).join(name);
        fs::write(&file, bytes)?;
        chown(&file, None, group)?;
        set_mode(&file, mode)?;
    }
    symlink(&version, folder.join("..data_tmp"))?;
    fs::rename(folder.join("..data_tmp"), folder.join("..data"))?;
    for name in files.keys().filter(|name| !folder.join(name).is_symlink()) {
        symlink(Path::new("..data").join(name), folder.join(name))?;
    }
    if let Some(earlier) = earlier {
        fs::remove_dir_all(folder.join(earlier))?;
    }
    Ok(())
}

/// The files of one source, by their names in the volume.
fn read(pod: &Value, source: &Value, folder: &Path) -> Outcome<Data> {
    let mut files = Data::new();
    if let Some(path) = source["serviceAccountToken"]["path"].as_str() {
        // A token is valid for longer than a test runs.
        files.insert(path.to_owned(), fs::read(folder.join(path)).or_else(|_| token(pod))?);
    }
    for item in items(&source["downwardAPI"]["items"]) {
        files.insert(string(&item["path"]).to_owned(), spec::field(pod, &item["fieldRef"])?.into());
    }

    let (data, chosen) = if let Some(name) = source["configMap"]["name"].as_str() {
        (api::config_map(name)?, &source["configMap"]["items"])
    } else if let Some(name) = source["secret"]["secretName"].as_str().or(source["secret"]["name"].as_str()) {
        (api::secret(name)?, &source["secret"]["items"])
    } else {
        return Ok(files);
    };
    for item in items(chosen) {
        let bytes = data.get(string(&item["key"])).ok_or_else(|| format!("a volume lacks the key {}", item["key"]))?;
        files.insert(string(&item["path"]).to_owned(), bytes.clone());
    }
    Ok(if chosen.is_null() { data } else { files })
}

fn token(pod: &Value) -> Outcome<Vec<u8>> {
    let bound = json!({"apiVersion": "v1", "kind": "Pod", "name": name_of(pod), "uid": uid_of(pod)});
    let path = format!("serviceaccounts/{}/token", string(&pod["spec"]["serviceAccountName"]));
    let answer = api::call("POST", &path, &json!({"spec": {"expirationSeconds": 7200, "boundObjectRef": bound}}))?;
    Ok(string(&answer["status"]["token"]).into())
}
