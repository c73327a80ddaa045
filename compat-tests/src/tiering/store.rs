//! An object store on the loopback device, with one bucket and made-up keys.
//!
//! Every broker gets the store's address and fixed credentials, so none asks a cloud or a metadata service.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use clap::ValueEnum;
use milena_test_nodes::{Process, tied_command};
use tempfile::{NamedTempFile, TempDir};

use super::gcs_uploads::{AS_SIGNED, relay_to};
use crate::{
    Outcome,
    cluster::{Tools, free_port},
    testbed::{network::NodeId, nodes::until_within},
};

/// It is Base64, as Azure demands.
pub(crate) const SECRET: &str = "MadeUpSecret7QxA";
/// The signature of an account SAS: the HMAC-SHA256 of the other parts of [`sas_token`], with [`SECRET`].
pub(super) const SIGNATURE: &str = "3e9WMrwAgO4mfRVfWmKtJVY6Pseb4QmfxByteQxHNxY";
/// On a busy machine, Azurite needs more than a minute to start.
const START_PATIENCE: Duration = Duration::from_mins(5);
const KEY: &str = "made-up-key";
const ACCOUNT: &str = "milena";
const BUCKET: &str = "tier";
/// Each part of SeaweedFS has a port for HTTP, and one for gRPC.
const PARTS: [&str; 4] = ["s3", "master", "volume", "filer"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// SeaweedFS
    S3,
    /// fake-gcs-server
    Gcs,
    /// Azurite
    Azure,
}

impl Kind {
    pub(crate) fn program(self, tools: &Tools) -> PathBuf {
        tools.dir.join(match self {
            Self::S3 => "seaweedfs/bin/weed",
            Self::Gcs => "fake-gcs-server-1.56.1/fake-gcs-server",
            Self::Azure => "azurite-3.35.0/node_modules/azurite/dist/src/blob/main.js",
        })
    }

    /// The command that serves at `port`, and writes the files that it needs into `dir`.
    fn command(self, tools: &Tools, port: u16, dir: &Path) -> Outcome<Command> {
        let (mut server, program) = (tied_command(None::<&str>), self.program(tools).canonicalize()?);
        server.env_clear().envs(env::var_os("PATH").map(|path| ("PATH", path)));
        match self {
            Self::S3 => {
                let credentials = [serde_json::json!({"accessKey": KEY, "secretKey": SECRET})];
                let identity = serde_json::json!({"name": "milena", "credentials": credentials, "actions": ["Admin"]});
                fs::write(dir.join("s3.json"), serde_json::json!({"identities": [identity]}).to_string())?;

                server.arg(program);
                server.args([
                    "server",
                    "-s3",
                    "-dir=.",
                    "-s3.config=s3.json",
                    "-ip=127.0.0.1",
                    "-master.telemetry=false",
                ]);
                server.args([
                    "-master.peers=none",
                    "-s3.port.iceberg=0",
                    "-s3.localSocket=s3",
                    "-filer.localSocket=filer",
                ]);
                server.args(["-master.volumeSizeLimitMB=1024", "-volume.max=100", "-volume.minFreeSpace=0"]);
                for part in PARTS {
                    let http = if part == "s3" { port } else { free_port()? };
                    server.arg(format!("-{part}.port={http}")).arg(format!("-{part}.port.grpc={}", free_port()?));
                }
            }
            Self::Gcs => {
                // A folder becomes a bucket.
                fs::create_dir_all(dir.join("buckets").join(BUCKET))?;
                server.arg(program).args(["-scheme=http", "-host=127.0.0.1", "-public-host=127.0.0.1"]);
                server.args(["-backend=memory", "-data=buckets", "-log-level=error"]).arg(format!("-port={port}"));
            }
            Self::Azure => {
                server.env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{SECRET}")).arg("node").arg(program);
                server.args(["--disableTelemetry", "--inMemoryPersistence", "--silent", "--blobHost", "127.0.0.1"]);
                server.arg("--blobPort").arg(port.to_string());
            }
        }
        Ok(server)
    }
}

/// Dropping it kills the server and deletes its objects.
pub(crate) struct Store {
    kind: Kind,
    process: Process,
    address: String,
    /// The address for the brokers.
    pub(crate) endpoint: String,
    pub(crate) dir: TempDir,
}

impl Store {
    /// Returns when the bucket exists. The first writes may wait some seconds longer.
    pub(crate) fn start(tools: &Tools, kind: Kind) -> Outcome<Self> {
        let (dir, port) = (tempfile::Builder::new().prefix("milena-store-").tempdir()?, free_port()?);
        let address = format!("127.0.0.1:{port}");
        let endpoint = if kind == Kind::Gcs { relay_to(address.clone())? } else { address.clone() };

        let (mut server, log) = (kind.command(tools, port, dir.path())?, dir.path().join("server.log"));
        let process = Process::try_spawn_with_log("the object store", server.current_dir(&dir), &log)?;
        let store = Self { kind, process, address, endpoint, dir };
        until_within(START_PATIENCE, "the bucket is created", || match kind {
            Kind::S3 => store.ask("", &["--request", "PUT"]),
            Kind::Gcs => store.ask("", &[]),
            Kind::Azure => store.ask("?restype=container", &["--request", "PUT"]),
        })?;
        Ok(store)
    }

    /// The keys of a node's `server.properties` that name this store. For Azure, each node has another kind of credentials.
    pub(crate) fn settings(&self, id: NodeId) -> Vec<(String, String)> {
        let (url, sas_token) = (format!("http://{}", self.endpoint), sas_token());
        let of_account = format!("{url}/{ACCOUNT}");
        let token = serde_json::json!({"access_token": SECRET}).to_string();
        let connection = format!("AccountName={ACCOUNT};AccountKey={SECRET};BlobEndpoint={of_account}");
        let mut keys: Vec<(&str, &str)> = match self.kind {
            Kind::S3 => vec![
                ("s3.bucket.name", BUCKET),
                ("s3.region", "us-east-1"),
                ("s3.endpoint.url", url.as_str()),
                ("s3.path.style.access.enabled", "true"),
                ("aws.access.key.id", KEY),
                ("aws.secret.access.key", SECRET),
            ],
            Kind::Gcs => vec![
                ("backend.class", "io.aiven.kafka.tieredstorage.storage.gcs.GcsStorage"),
                ("gcs.bucket.name", BUCKET),
                ("gcs.endpoint.url", url.as_str()),
                ("gcs.credentials.json", token.as_str()),
            ],
            Kind::Azure => vec![
                ("backend.class", "io.aiven.kafka.tieredstorage.storage.azure.AzureBlobStorage"),
                ("azure.container.name", BUCKET),
            ],
        };
        if self.kind == Kind::Azure {
            let endpoint = ("azure.endpoint.url", of_account.as_str());
            match id {
                1 => keys.extend([endpoint, ("azure.account.name", ACCOUNT), ("azure.account.key", SECRET)]),
                2 => keys.extend([endpoint, ("azure.sas.token", sas_token.as_str())]),
                _ => keys.push(("azure.connection.string", connection.as_str())),
            }
        }

        let keys = keys.into_iter().map(|(key, value)| (format!("rsm.config.storage.{key}"), value.to_owned()));
        keys.chain([("remote.log.storage.system.enable".to_owned(), "true".to_owned())]).collect()
    }

    /// The server accepts connections and answers nothing until it is [thawed](Self::thaw).
    pub(super) fn freeze(&self) -> Outcome {
        Ok(self.process.try_signal("STOP")?)
    }

    pub(super) fn thaw(&self) -> Outcome {
        Ok(self.process.try_signal("CONT")?)
    }

    /// The names of all objects that contain this text.
    pub(crate) fn names(&self, part: &str) -> Outcome<Vec<String>> {
        let mut names: Vec<String> = Vec::new();
        loop {
            // Azurite's marker is the last name of a page.
            let (query, after, tag, more) = match self.kind {
                Kind::S3 | Kind::Gcs => ("list-type=2", "start-after", "<Key>", "<IsTruncated>true"),
                Kind::Azure => ("restype=container&comp=list", "marker", "<Name>", "</NextMarker>"),
            };
            let after = names.last().map(|name| format!("&{after}={}", name.replace('/', "%2F")));
            let page = String::from_utf8(self.ask(&format!("?{query}{}", after.unwrap_or_default()), &[])?)?;
            names.extend(page.split(tag).skip(1).filter_map(|rest| rest.split('<').next()).map(str::to_owned));
            if !page.contains(more) {
                names.retain(|name| name.contains(part));
                return Ok(names);
            }
        }
    }

    pub(crate) fn get(&self, name: &str) -> Outcome<Vec<u8>> {
        self.ask(&format!("/{name}"), &[])
    }

    pub(crate) fn put(&self, name: &str, bytes: &[u8]) -> Outcome {
        let file = NamedTempFile::new_in(&self.dir)?;
        fs::write(&file, bytes)?;
        let query = if self.kind == Kind::Gcs { AS_SIGNED } else { "" };
        self.ask(&format!("/{name}{query}"), &["--upload-file", &file.path().to_string_lossy()]).map(|_| ())
    }

    pub(crate) fn delete(&self, name: &str) -> Outcome {
        self.ask(&format!("/{name}"), &["--request", "DELETE"]).map(|_| ())
    }

    /// Sends an authorized request about the bucket, and returns the body of the answer.
    fn ask(&self, path: &str, options: &[&str]) -> Outcome<Vec<u8>> {
        let mut request = if self.kind == Kind::Azure {
            let separator = if path.contains('?') { '&' } else { '?' };
            curl(&format!("http://{}/{ACCOUNT}/{BUCKET}{path}{separator}{}", self.address, sas_token()))
        } else {
            curl(&format!("http://{}/{BUCKET}{path}", self.address))
        };
        if self.kind == Kind::S3 {
            request.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("{KEY}:{SECRET}")]);
            request.args(["--header", "x-amz-content-sha256:UNSIGNED-PAYLOAD"]);
        } else if self.kind == Kind::Azure && options.contains(&"--upload-file") {
            request.args(["--header", "x-ms-blob-type:BlockBlob"]);
        }
        body(request.args(options).current_dir(&self.dir))
    }
}

/// It allows everything in Azurite's account.
fn sas_token() -> String {
    format!("sv=2019-12-12&ss=b&srt=sco&sp=rwdlac&se=2099-01-09T00:00:00Z&sig={SIGNATURE}%3D")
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
