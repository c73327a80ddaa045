//! A real S3 server on the loopback device: SeaweedFS with one bucket and made-up keys.

use std::{
    fs::{self, File},
    io,
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::{
    Outcome,
    cluster::{Tools, free_port},
    print_line,
    testbed::{nodes::until, proxy},
};

pub(super) const SECRET: &str = "made-up-secret-7Qx";
const KEY: &str = "made-up-key";
const BUCKET: &str = "tier";
/// Each part of the server has a port for HTTP, and one for gRPC.
const PARTS: [&str; 4] = ["s3", "master", "volume", "filer"];

/// Dropping it kills the server and deletes its objects.
pub(super) struct Store {
    process: Child,
    address: String,
    dir: TempDir,
}

impl Store {
    pub(super) fn program(tools: &Tools) -> PathBuf {
        tools.dir.join("seaweedfs/bin/weed")
    }

    /// Returns when the bucket exists. The first writes may wait some seconds longer.
    pub(super) fn start(tools: &Tools) -> Outcome<Self> {
        let dir = tempfile::Builder::new().prefix("milena-store-").tempdir()?;
        let credentials = [serde_json::json!({"accessKey": KEY, "secretKey": SECRET})];
        let identity = serde_json::json!({"name": "milena", "credentials": credentials, "actions": ["Admin"]});
        fs::write(dir.path().join("s3.json"), serde_json::json!({"identities": [identity]}).to_string())?;

        let mut weed = Command::new("setpriv");
        weed.args(["--pdeathsig", "KILL", "--", "env", "-i"]).arg(Self::program(tools).canonicalize()?);
        weed.args(["server", "-s3", "-dir=.", "-s3.config=s3.json", "-ip=127.0.0.1", "-master.telemetry=false"]);
        weed.args(["-master.peers=none", "-s3.port.iceberg=0", "-s3.localSocket=s3", "-filer.localSocket=filer"]);
        weed.args(["-master.volumeSizeLimitMB=1024", "-volume.max=100", "-volume.minFreeSpace=0"]);
        let ports = PARTS.iter().map(|_| free_port()).collect::<Outcome<Vec<_>>>()?;
        for (part, port) in PARTS.iter().zip(&ports) {
            weed.arg(format!("-{part}.port={port}")).arg(format!("-{part}.port.grpc={}", free_port()?));
        }

        let log = File::create(dir.path().join("weed.log"))?;
        let process = weed.current_dir(&dir).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
        let store = Self { process, address: format!("127.0.0.1:{}", ports[0]), dir };
        until("the bucket is created", || store.ask("", &["--request", "PUT"]))?;
        Ok(store)
    }

    /// The keys of `server.properties` that name this store.
    pub(super) fn settings(&self) -> Vec<(&'static str, String)> {
        settings(&self.address)
    }

    /// The server accepts connections and answers nothing until it is [thawed](Self::thaw).
    pub(super) fn freeze(&self) -> Outcome {
        Ok(kill_process(Pid::from_child(&self.process), Signal::STOP)?)
    }

    pub(super) fn thaw(&self) -> Outcome {
        Ok(kill_process(Pid::from_child(&self.process), Signal::CONT)?)
    }

    /// The names of all objects that contain this text.
    pub(super) fn names(&self, part: &str) -> Outcome<Vec<String>> {
        let mut names: Vec<String> = Vec::new();
        loop {
            let after = names.last().map(|name| format!("&start-after={}", name.replace('/', "%2F")));
            let page = String::from_utf8(self.ask(&format!("?list-type=2{}", after.unwrap_or_default()), &[])?)?;
            names.extend(page.split("<Key>").skip(1).filter_map(|rest| rest.split('<').next()).map(str::to_owned));
            if !page.contains("<IsTruncated>true") {
                names.retain(|name| name.contains(part));
                return Ok(names);
            }
        }
    }

    pub(super) fn get(&self, name: &str) -> Outcome<Vec<u8>> {
        self.ask(&format!("/{name}"), &[])
    }

    pub(super) fn put(&self, name: &str, bytes: &[u8]) -> Outcome {
        fs::write(self.dir.path().join("upload"), bytes)?;
        self.ask(&format!("/{name}"), &["--upload-file", "upload"]).map(|_| ())
    }

    pub(super) fn delete(&self, name: &str) -> Outcome {
        self.ask(&format!("/{name}"), &["--request", "DELETE"]).map(|_| ())
    }

    /// Sends a signed request about the bucket, and returns the body of the answer.
    fn ask(&self, path: &str, options: &[&str]) -> Outcome<Vec<u8>> {
        let mut curl = curl(&format!("http://{}/{BUCKET}{path}", self.address));
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("{KEY}:{SECRET}")]);
        body(curl.args(["--header", "x-amz-content-sha256:UNSIGNED-PAYLOAD"]).args(options).current_dir(&self.dir))
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        // A server that is gone needs no end.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// `compat object-store`: prints the lines of `server.properties` and an empty line, and serves until standard input ends.
pub(crate) fn serve(tools: &Tools, round_trip: Duration) -> Outcome {
    let store = Store::start(tools)?;
    until("the store takes objects", || store.put("first", &vec![0; 1 << 20]))?;
    let address =
        if round_trip.is_zero() { store.address.clone() } else { proxy::start(store.address.clone(), round_trip)? };

    for (key, value) in settings(&address) {
        print_line(&format!("{key}={value}"));
    }
    print_line("");
    io::copy(&mut io::stdin(), &mut io::sink())?;
    Ok(())
}

fn settings(address: &str) -> Vec<(&'static str, String)> {
    let settings = [
        ("remote.log.storage.system.enable", "true"),
        ("rsm.config.storage.s3.bucket.name", BUCKET),
        ("rsm.config.storage.s3.region", "us-east-1"),
        ("rsm.config.storage.s3.endpoint.url", &format!("http://{address}")),
        ("rsm.config.storage.s3.path.style.access.enabled", "true"),
        ("rsm.config.storage.aws.access.key.id", KEY),
        ("rsm.config.storage.aws.secret.access.key", SECRET),
    ];
    settings.map(|(key, value)| (key, value.to_owned())).to_vec()
}

/// A request that uses no proxy and no file of the user.
pub(super) fn curl(url: &str) -> Command {
    let mut curl = Command::new("curl");
    curl.args(["--disable", "--silent", "--show-error", "--fail", "--noproxy", "*", "--max-time", "60", url]);
    curl
}

pub(super) fn body(curl: &mut Command) -> Outcome<Vec<u8>> {
    let output = curl.output()?;
    if output.status.success() { Ok(output.stdout) } else { Err(String::from_utf8_lossy(&output.stderr).into()) }
}
