//! MIT's KDC for the realm SHOP, on loopback and with files of its own. It makes no DNS lookups.

use std::fs;
use std::net::TcpStream;
use std::process::Command;

use milena_test_nodes::{Process, free_port, tools};
use tempfile::TempDir;

use super::node::{printed, until};

pub(crate) struct Kdc {
    process: Option<Process>,
    dir: TempDir,
}

impl Kdc {
    /// Starts with the principal `kafka/127.0.0.1` in the keytab `kafka`, and each user in a keytab of the same name.
    pub(crate) fn start(users: &[&str]) -> Self {
        let mut kdc = Self { dir: tempfile::tempdir().unwrap(), process: None };
        let address = format!("127.0.0.1:{}", free_port());
        let (dir, libraries) = (kdc.dir.path().display(), libraries("usr/lib"));
        let config = format!(
            "[libdefaults]\ndefault_realm = SHOP\nudp_preference_limit = 1\ndns_lookup_kdc = false\n\
             dns_lookup_realm = false\ndns_canonicalize_hostname = false\nrdns = false\nqualify_shortname = \"\"\n\
             default_ccache_name = {dir}/cache\n\
             [realms]\nSHOP = {{\nkdc = {address}\nkdc_listen = \"\"\nkdc_tcp_listen = {address}\n\
             database_name = {dir}/database\nkey_stash_file = {dir}/stash\n}}\n\
             [dbmodules]\ndb_module_dir = {libraries}/krb5/plugins/kdb\n[logging]\ndefault = FILE:{dir}/log\n"
        );
        fs::write(kdc.path("krb5.conf"), config).unwrap();

        printed(kdc.command("sbin/kdb5_util").args(["create", "-s", "-P", "master"])).unwrap();
        kdc.add("kafka/127.0.0.1", "kafka");
        for user in users {
            kdc.add(user, user);
        }
        kdc.process = Some(Process::spawn("the KDC", kdc.command("sbin/krb5kdc").arg("-n")));
        until("the KDC listens", || TcpStream::connect(&address).is_ok());
        kdc
    }

    pub(crate) fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.dir.path().display())
    }

    pub(crate) fn add(&self, principal: &str, keytab: &str) {
        self.admin(&format!("addprinc -randkey {principal}"));
        self.admin(&format!("ktadd -k {keytab} {principal}"));
    }

    /// Runs a command of `kadmin`.
    pub(crate) fn admin(&self, line: &str) {
        printed(self.command("sbin/kadmin.local").args(["-p", "admin"]).args(line.split(' '))).unwrap();
    }

    /// Writes a keytab from a password, as the guides for Active Directory do.
    pub(crate) fn write_keytab(&self, principal: &str, password: &str, version: u8, keytab: &str) {
        let add = format!("addent -password -p {principal} -k {version} -e aes256-cts-hmac-sha1-96");
        fs::write(self.path("commands"), format!("{add}\n{password}\nwkt {keytab}\n")).unwrap();
        printed(self.command("bin/ktutil").stdin(fs::File::open(self.path("commands")).unwrap())).unwrap();
    }

    /// Changes the `krb5.conf` of nodes and tools.
    pub(crate) fn configure(&self, from: &str, to: &str) {
        fs::write(self.path("krb5.conf"), fs::read_to_string(self.path("krb5.conf")).unwrap().replace(from, to))
            .unwrap();
    }

    /// Fills the default ticket cache.
    pub(crate) fn kinit(&self, user: &str, lifetime: &str) {
        printed(self.command("bin/kinit").args(["-l", lifetime, "-k", "-t", user, user])).unwrap();
    }

    /// The environment of a node, a tool or a JVM.
    pub(crate) fn variables(&self) -> Vec<(&'static str, String)> {
        let option = format!("-Djava.security.krb5.conf={}", self.path("krb5.conf"));
        vec![("JAVA_TOOL_OPTIONS", option), ("KRB5RCACHEDIR", self.path(""))]
    }

    /// The login module for the principal in a keytab.
    pub(crate) fn jaas(&self, principal: &str, keytab: &str) -> String {
        format!(
            "sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true \
             keyTab=\"{}\" principal=\"{principal}@SHOP\";",
            self.path(keytab)
        )
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(tools().join("krb5/usr").join(program));
        command.env_clear().current_dir(self.dir.path());
        command.env("LD_LIBRARY_PATH", ["usr/lib", "lib"].map(libraries).join(":"));
        command.envs(["KRB5_CONFIG", "KRB5_KDC_PROFILE"].map(|name| (name, self.path("krb5.conf"))));
        command
    }
}

fn libraries(folder: &str) -> String {
    format!("{}/krb5/{folder}/{}-linux-gnu", tools().display(), std::env::consts::ARCH)
}
