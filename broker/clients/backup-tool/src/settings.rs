//! Reads the ACLs, client quotas and SCRAM users of a cluster.

use std::collections::BTreeSet;

use milena_backup::manifest::{Entity, Manifest, Quota, Users};
use milena_client::{Client, Outcome, ResponseError, quotas, scram};

use crate::acls;
use crate::error::Error;
use crate::output::warn;

/// Adds the settings to each point of a backup.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    /// The settings that the last point lacks after a warning.
    reported: BTreeSet<&'static str>,
}

impl Reader {
    /// A missing permission or an older Kafka is no error. Neither is any other failure to read quotas or users.
    pub(crate) async fn read(&mut self, client: &mut Client, manifest: &mut Manifest) -> Result<(), Error> {
        manifest.acls = match Box::pin(acls::describe(client)).await {
            Err(error) if acls::is_disabled(&error) => None,
            Err(error) if !is_denied(&error) => return Err(error.into()),
            outcome => self.or_warn(outcome, "ACLs", "Describe"),
        };
        manifest.quotas = self.or_warn(Box::pin(read_quotas(client)).await, "Quotas", "DescribeConfigs");
        manifest.users = self.or_warn(Box::pin(read_users(client)).await, "The names of SCRAM users", "Describe");
        Ok(())
    }

    fn or_warn<T>(&mut self, outcome: Outcome<T>, settings: &'static str, permission: &str) -> Option<T> {
        let reason = match outcome {
            Ok(value) => {
                self.reported.remove(settings);
                return Some(value);
            }
            Err(error) if error.is_unsupported_version() => return None,
            Err(error) if is_denied(&error) => format!("the backup lacks the permission {permission} on the cluster"),
            Err(error) => format!("they cannot be read: {}", error.message.trim_end_matches('.')),
        };
        if self.reported.insert(settings) {
            warn(format_args!("{settings} are not saved, because {reason}."));
        }
        None
    }
}

/// All client quotas, sorted.
pub(crate) async fn read_quotas(client: &mut Client) -> Outcome<Vec<Quota>> {
    let entries = client.operation("describeClientQuotas", async |client| quotas::describe(client, &[]).await).await?;

    let mut all = Vec::new();
    for entry in &entries {
        let names = entry.entity.iter();
        let entity: Entity =
            names.map(|it| (it.entity_type.to_string(), it.entity_name.as_ref().map(ToString::to_string))).collect();
        for quota in &entry.values {
            all.push(Quota { entity: entity.clone(), key: quota.key.to_string(), value: quota.value.to_string() });
        }
    }
    all.sort();
    Ok(all)
}

pub(crate) async fn read_users(client: &mut Client) -> Outcome<Users> {
    let attempt = async |client: &mut Client| scram::describe(client, None).await;
    let results = client.operation("describeUserScramCredentials", attempt).await?;

    let mut users = Users::new();
    for result in results.iter().filter(|result| result.error_code == 0) {
        let credentials = result.credential_infos.iter().map(|it| (it.mechanism, it.iterations));
        users.insert(result.user.to_string(), credentials.collect());
    }
    Ok(users)
}

fn is_denied(error: &milena_client::Error) -> bool {
    error.is(ResponseError::ClusterAuthorizationFailed)
}
