//! The server's side of GSSAPI. Source: `SaslServerCallbackHandler`, and `GssKrb5Server` of the JDK.

use std::env;

use super::library::{Accepted, Context, Credentials, Name, PRINCIPAL, Usage, site};
use super::rules::Rules;
use super::{Keytab, NO_LAYER, Options, has_no_layer, token};
use crate::jaas::Modules;
use crate::mechanism::Identity;
use crate::settings::Settings;

const RULES: &str = "sasl.kerberos.principal.to.local.rules";

/// Kafka's offer: no security layer, and a buffer of 64 KiB.
const OFFER: [u8; 4] = [NO_LAYER, 1, 0, 0];

/// The Kerberos service identity of a listener.
#[derive(Debug)]
pub(crate) struct Acceptor {
    keytab: Keytab,
    rules: Rules,
}

/// A client whose ticket is valid. It has yet to show that it knows the ticket's key.
pub(crate) struct Candidate {
    context: Context,
    user: String,
    has_offer: bool,
}

/// What follows a client's message.
pub(crate) enum Step {
    Challenge(Vec<u8>, Candidate),
    Done(Identity),
}

impl Acceptor {
    /// Loads the library and reads the keytab.
    pub(crate) fn configure(settings: Settings<'_>, modules: &Modules) -> Result<Self, String> {
        let options = Options::read(modules)?;
        let keytab = options.keytab()?;
        if !options.is_true("storeKey") {
            return Err("the Kerberos JAAS entry of a listener needs storeKey=true".to_owned());
        }
        keytab.keys()?;
        warn_of_replay_cache();

        // Without a default realm, `DEFAULT` matches no principal.
        let local = Name::new("anybody", PRINCIPAL).and_then(|name| name.in_full()).unwrap_or_default();
        let realm = local.split_once('@').map(|(_, realm)| realm);
        // An empty list admits no client, and the prefix of the mechanism does not count.
        let rules = Rules::parse(settings.keys.get(RULES).map_or("DEFAULT", String::as_str), realm);
        Ok(Self { keytab, rules: rules.map_err(|reason| format!("{RULES}: {reason}"))? })
    }

    /// Handles a client's first message. It reads the keytab again, so a new key takes effect at once.
    pub(crate) fn accept(&self, token: &[u8]) -> Result<Step, String> {
        let ciphers = token::ciphers(token).ok_or("the message is not a Kerberos ticket")?;
        if !ciphers.into_iter().all(token::is_strong) && !site::allows_weak_crypto() {
            return Err("the ticket uses RC4 or DES, and krb5.conf does not set allow_weak_crypto = true".to_owned());
        }
        let accepted = Context::accept(&self.keytab.keys()?, token);
        let Accepted { context, client, is_anonymous, response } =
            accepted.or_else(|reason| self.accept_any_version(token).ok_or(reason))?;
        if is_anonymous {
            return Err("anonymous Kerberos tickets are not accepted".to_owned());
        }

        let candidate = Candidate { context, user: self.rules.short_name(&client)?, has_offer: false };
        if response.is_empty() { candidate.receive(&[]) } else { Ok(Step::Challenge(response, candidate)) }
    }

    /// Java accepts a key of any version. The library does that only if it may try the keys of all principals.
    fn accept_any_version(&self, token: &[u8]) -> Option<Accepted> {
        let all = Credentials::acquire(None, Usage::Accept, &[(c"keytab", &self.keytab.file)]).ok()?;
        let mut accepted = Context::accept(&all, token).ok()?;
        let own = Name::new(&self.keytab.principal, PRINCIPAL).and_then(|name| name.in_full()).ok()?;
        (accepted.context.service().ok()? == own).then_some(accepted)
    }
}

fn warn_of_replay_cache() {
    let is_elsewhere = ["KRB5RCACHENAME", "KRB5RCACHETYPE"].iter().any(|name| env::var_os(name).is_some());
    let dir = env::var("KRB5RCACHEDIR").or_else(|_| env::var("TMPDIR")).unwrap_or_else(|_| "/var/tmp".to_owned());
    if !is_elsewhere && let Err(error) = rustix::fs::access(&dir, rustix::fs::Access::WRITE_OK) {
        tracing::warn!(
            "Kerberos logins fail while the replay cache in {dir} cannot be written: {error}. Set KRB5RCACHEDIR to a \
             writable directory"
        );
    }
}

impl Candidate {
    /// Handles a message after the first one.
    pub(crate) fn receive(mut self, message: &[u8]) -> Result<Step, String> {
        if !self.has_offer {
            if !message.is_empty() {
                return Err("the client sent data before the server offered its GSSAPI security layers".to_owned());
            }
            self.has_offer = true;
            return Ok(Step::Challenge(self.context.wrap(&OFFER)?, self));
        }

        // An authorization id may follow the choice. As in Kafka it is ignored: the ticket alone names the user.
        // kafka-python sends the name of the service there.
        if !has_no_layer(&self.context.verify(message)?) {
            return Err("the client requires a GSSAPI security layer, which is not supported".to_owned());
        }
        Ok(Step::Done(Identity::user(&self.user)))
    }
}
