//! The server's side of GSSAPI. Source: `SaslServerCallbackHandler`, and `GssKrb5Server` of the JDK.

use super::library::{Accepted, Context, KERBEROS, Name, PRINCIPAL};
use super::rules::Rules;
use super::{Keytab, NO_LAYER, Options, has_no_layer};
use crate::jaas::Modules;
use crate::mechanism::Identity;
use crate::settings::Settings;

const RULES: &str = "sasl.kerberos.principal.to.local.rules";

/// Kafka's offer: no security layer, and a buffer of 64 KiB.
const OFFER: [u8; 4] = [NO_LAYER, 1, 0, 0];

/// The service that a listener is.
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
            return Err("the login module of a listener needs storeKey=true".to_owned());
        }
        keytab.keys()?;

        // Without a default realm, `DEFAULT` matches no principal.
        let local = Name::new("anybody", PRINCIPAL).and_then(|name| name.in_full()).unwrap_or_default();
        let realm = local.split_once('@').map(|(_, realm)| realm);
        // An empty list admits no client, and the prefix of the mechanism does not count.
        let rules = Rules::parse(settings.keys.get(RULES).map_or("DEFAULT", String::as_str), realm);
        Ok(Self { keytab, rules: rules.map_err(|reason| format!("{RULES}: {reason}"))? })
    }

    /// Takes a client's first message. It reads the keytab anew, so a new key counts at once.
    pub(crate) fn accept(&self, token: &[u8]) -> Result<Step, String> {
        if !is_kerberos_request(token) {
            return Err("the message is no Kerberos ticket".to_owned());
        }
        let Accepted { context, client, is_anonymous, answer } = Context::accept(&self.keytab.keys()?, token)?;
        if is_anonymous {
            return Err("the ticket is anonymous".to_owned());
        }

        let candidate = Candidate { context, user: self.rules.short_name(&client)?, has_offer: false };
        if answer.is_empty() { candidate.receive(&[]) } else { Ok(Step::Challenge(answer, candidate)) }
    }
}

impl Candidate {
    /// Takes a later message.
    pub(crate) fn receive(mut self, message: &[u8]) -> Result<Step, String> {
        if !self.has_offer {
            if !message.is_empty() {
                return Err("the client sends data before the offer of security layers".to_owned());
            }
            self.has_offer = true;
            return Ok(Step::Challenge(self.context.wrap(&OFFER)?, self));
        }

        // An authorization id may follow the choice. As in Kafka it is ignored: the ticket alone names the user.
        // kafka-python sends the name of the service there.
        if !has_no_layer(&self.context.verify(message)?) {
            return Err("the client demands a security layer of GSSAPI".to_owned());
        }
        Ok(Step::Done(Identity::user(&self.user)))
    }
}

/// Whether a token has the header of RFC 4121 for an AP-REQ. This keeps strangers from the library's other mechanisms.
fn is_kerberos_request(token: &[u8]) -> bool {
    let [0x60, length, rest @ ..] = token else { return false };
    let header = [&[6, KERBEROS.len() as u8], KERBEROS, &[1, 0]].concat();
    rest.get(usize::from(length.saturating_sub(0x80))..).is_some_and(|rest| rest.starts_with(&header))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_kerberos_request_reaches_the_library() {
        let token =
            |length: &[u8], oid: &[u8], kind| [&[0x60], length, &[6, oid.len() as u8], oid, &[kind, 0]].concat();
        assert!(is_kerberos_request(&token(&[13], KERBEROS, 1)));
        assert!(is_kerberos_request(&token(&[0x82, 2, 0], KERBEROS, 1)));

        let spnego = token(&[10], b"\x2b\x06\x01\x05\x05\x02", 1);
        for other in [spnego, token(&[13], KERBEROS, 2), token(&[0xff], KERBEROS, 1), vec![0x60], Vec::new()] {
            assert!(!is_kerberos_request(&other), "{other:?}");
        }
    }
}
