//! The client's side of GSSAPI. Source: `KerberosLogin`, and `GssKrb5Client` of the JDK.

use super::library::{Context, Credentials, Name, PRINCIPAL, SERVICE_AT_HOST, Usage, site};
use super::{Keytab, NO_LAYER, Options, has_no_layer};
use crate::jaas::Modules;
use crate::settings::Settings;

const SERVICE_NAME: &str = "sasl.kerberos.service.name";

/// Where a client gets its tickets. As in Java, the ticket cache comes before the keytab.
#[derive(Debug)]
pub struct Initiator {
    service: String,
    cache: Option<Cache>,
    keytab: Option<Keytab>,
}

/// A ticket cache that `kinit` fills. The library has defaults for both fields.
#[derive(Debug)]
struct Cache {
    file: Option<String>,
    principal: Option<String>,
}

/// The proof for one connection.
pub struct Ticket {
    context: Context,
    pub(crate) token: Vec<u8>,
}

impl Initiator {
    /// Loads the library and reads the keytab. It does not contact the KDC.
    pub(crate) fn configure(settings: Settings<'_>, modules: &Modules) -> Result<Self, String> {
        let options = Options::read(modules)?;
        let service = match (options.text("serviceName"), settings.text(SERVICE_NAME)) {
            (Some(option), Some(key)) if option != key => {
                return Err(format!(
                    "serviceName is {option} in the JAAS configuration, but {SERVICE_NAME} is {key}. \
                    The two must match"
                ));
            }
            (Some(service), _) | (_, Some(service)) => service.to_owned(),
            (None, None) => {
                return Err(format!("No serviceName defined in either JAAS or Kafka config ({SERVICE_NAME})"));
            }
        };
        if options.text("isInitiator").is_some() && !options.is_true("isInitiator") {
            return Err("a Kerberos client login needs isInitiator=true in the JAAS configuration".to_owned());
        }

        let cache = Cache { file: options.file("ticketCache"), principal: options.principal.clone() };
        let cache = options.is_true("useTicketCache").then_some(cache);
        let keytab = if cache.is_some() { options.keytab().ok() } else { Some(options.keytab()?) };
        match (&cache, &keytab) {
            (None, Some(keytab)) => _ = keytab.keys()?,
            _ => _ = Name::new(&service, SERVICE_AT_HOST)?,
        }
        Ok(Self { service, cache, keytab })
    }

    /// Gets the ticket for a connection to `host`. It blocks while it contacts the KDC.
    pub fn ticket(&self, host: &str) -> Result<Ticket, String> {
        let ticket = |principal: Option<&str>, store: &[_]| {
            let own = Credentials::acquire(principal, Usage::Initiate, store)?;
            let ticket = |service: Result<Name, String>| {
                Context::initiate(&own, &service?).map(|(context, token)| Ticket { context, token })
            };
            // As in Java, try the host as it is written first. Then try its canonical name, and the reverse lookup of an address.
            ticket(self.at(host)).or_else(|reason| {
                let looked_up = || ticket(self.at(&milena_system::host_names::name_of(host.parse().ok()?)?)).ok();
                let canonical = Name::new(&format!("{}@{host}", self.service), SERVICE_AT_HOST);
                ticket(canonical).ok().or_else(looked_up).ok_or(reason)
            })
        };

        let mut outcome = Err(String::new());
        if let Some(Cache { file, principal }) = &self.cache {
            outcome = ticket(principal.as_deref(), file.as_deref().map(|file| (c"ccache", file)).as_slice());
        }
        // The library keeps these tickets in memory, and logs in again when half of their life is over.
        let memory = self.keytab.as_ref().map(|keytab| format!("MEMORY:{} {}", keytab.principal, keytab.file));
        if let (Err(_), Some(Keytab { file, principal }), Some(memory)) = (&outcome, &self.keytab, &memory) {
            outcome = ticket(Some(principal), &[(c"client_keytab", file), (c"ccache", memory)]);
        }
        outcome.map_err(|reason| format!("cannot get a Kerberos ticket for {}/{host}: {reason}", self.service))
    }

    /// The service's principal on a host with exactly this name.
    fn at(&self, host: &str) -> Result<Name, String> {
        let host = host.trim_end_matches('.').to_lowercase();
        Name::new(&format!("{}/{host}@{}", self.service, site::realm_of(&host).unwrap_or_default()), PRINCIPAL)
    }
}

impl Ticket {
    /// Responds to the server's offer of security layers. The offer's signature proves that the server has the key of
    /// the service.
    pub(crate) fn choose(&mut self, offer: &[u8]) -> Result<Vec<u8>, String> {
        if !has_no_layer(&self.context.verify(offer)?) {
            return Err("the server requires a GSSAPI security layer, which is not supported".to_owned());
        }
        self.context.wrap(&[NO_LAYER, 0, 0, 0])
    }
}
