//! Changes users, ACLs and quotas.

use maud::html;
use milena_metadata::{
    acl::{Acl, AclOperation, CLUSTER_NAME, PatternType, Permission, ResourceType},
    authorizer::operations_of,
    quota::QuotaKind,
    scram::ScramMechanism,
};

use super::{
    Outcome,
    security::{DEFAULT_ENTITY, entity_name},
};
use crate::{
    form::Form,
    kafka::security::{self, Entity},
    view::text::Text,
    visit::{Visit, missing},
};

const USERS: &str = "./security";
const ACLS: &str = "./security?tab=acls";
const QUOTAS: &str = "./security?tab=quotas";
/// The quota entity types: the name in requests, the label, and the name in `kafka-configs.sh`.
const ENTITY_KINDS: [(&str, &str, &str); 3] =
    [("user", "User", "users"), ("client-id", "Client id", "clients"), ("ip", "Address", "ips")];

pub(super) async fn set_user(visit: &Visit<'_>) -> Outcome {
    let mut form = Form::new(visit, "Set the password of a user", USERS);
    let user = form.required("user", "User", "");
    form.hint("If the user does not exist, it is created.");
    let password = form.password("password", "Password");
    let mechanisms = [ScramMechanism::Sha512, ScramMechanism::Sha256];
    let mechanism = pick(&mut form, "mechanism", "Mechanism", &mechanisms, ScramMechanism::name);
    form.command(
        "configs",
        &["--alter", "--user", &user, "--add-config", &format!("{}=[password=…]", mechanism.name())],
    );

    if form.is_ready() {
        let set = async |client: &mut _| security::set_password(client, &user, mechanism, Some(&password)).await;
        match visit.change(&format!("set the {} password of user {user}", mechanism.name()), set).await {
            Ok(()) => return Ok(form.done(USERS)),
            Err(error) => form.refuse("user", &error),
        }
    }
    Ok(form.show("Save"))
}

pub(super) async fn delete_user(visit: &Visit<'_>) -> Outcome {
    let found = security::users(visit.pool()).await?.into_iter().find(|(name, _)| name == visit.text("user"));
    let (user, mechanisms) = found.ok_or_else(|| missing("There is no such user."))?;

    let mut form = Form::new(visit, format!("Delete {user}"), USERS);
    form.effect(html! {
        p.notice.bad { (Text(&user)) " can no longer log in with SCRAM. Open connections, ACLs and quotas stay." }
    });
    form.confirm(&user);
    let names: Vec<&str> = mechanisms.iter().map(|mechanism| mechanism.name()).collect();
    form.command("configs", &["--alter", "--user", &user, "--delete-config", &names.join(",")]);

    if form.is_ready() {
        // One request may name a user only once.
        let delete = async |client: &mut _| {
            for mechanism in &mechanisms {
                security::set_password(client, &user, *mechanism, None).await?;
            }
            Ok(())
        };
        match visit.change(&format!("delete user {user}"), delete).await {
            Ok(()) => return Ok(form.done(USERS)),
            Err(error) => form.refuse("", &error),
        }
    }
    Ok(form.show("Delete user"))
}

pub(super) async fn create_acl(visit: &Visit<'_>) -> Outcome {
    let mut form = Form::new(visit, "Create an ACL", ACLS);
    let principal = principal_field(&mut form);
    let permission =
        pick(&mut form, "permission", "Permission", &[Permission::Allow, Permission::Deny], Permission::name);
    let operations = [&AclOperation::ALL[3..], &[AclOperation::All]].concat();
    let operation = pick(&mut form, "operation", "Operation", &operations, AclOperation::name);
    let resource_type = pick(&mut form, "type", "Resource type", &ResourceType::ALL[2..], ResourceType::name);
    let applies = operation == AclOperation::All || operations_of(resource_type).contains(&operation);
    form.require("operation", applies, "This type of resource has no such operation.");

    let name = form.line("resource", "Resource name", "");
    form.hint("Use * for all resources. The cluster needs no name.");
    let name = if resource_type == ResourceType::Cluster { CLUSTER_NAME } else { name.trim() };
    form.require("resource", !name.is_empty(), "Enter a name.");
    let pattern_type = pick(&mut form, "pattern", "Pattern", &PatternType::ALL[3..], PatternType::name);
    let host = form.required("host", "Host", "*");
    form.hint(
        "If you enter a host other than *, this principal can no longer use the built-in console, unless the principal \
         is a super user.",
    );

    let (principal, resource_name, host) = (principal.into(), name.into(), host.into());
    let acl = Acl { resource_type, resource_name, pattern_type, principal, host, operation, permission };
    acl_command(&mut form, "--add", &acl);
    if form.is_ready() {
        let create = async |client: &mut _| milena_client::acls::create(client, std::slice::from_ref(&acl)).await;
        match visit.change(&format!("create the ACL {}", sentence(&acl)), create).await {
            Ok(()) => return Ok(form.done(ACLS)),
            Err(error) => form.refuse("", &error),
        }
    }
    Ok(form.show("Create"))
}

/// Creates the ACLs of `kafka-acls.sh --producer` or `--consumer`.
pub(super) async fn grant(visit: &Visit<'_>) -> Outcome {
    use AclOperation::{Create, Describe, Read, Write};
    let mut form = Form::new(visit, "Allow a client", ACLS);
    let principal = principal_field(&mut form);
    let role = form.choice("role", "Client type", [("--consumer", "A consumer"), ("--producer", "A producer")]);
    let topic = form.required("topic", "Topic", "");
    let own = form.line("own", "Group or transactional id", "").trim().to_owned();
    form.hint("Leave empty for a producer without transactions.");
    form.require("own", role == "--producer" || !own.is_empty(), "Enter the consumer's group.");
    let pattern_type = pick(&mut form, "pattern", "Pattern", &PatternType::ALL[3..], PatternType::name);

    let (on_topic, (option, own_type, on_own)): (&[_], (_, _, &[_])) = if role == "--producer" {
        (&[Write, Describe, Create], ("--transactional-id", ResourceType::TransactionalId, &[Write, Describe]))
    } else {
        (&[Read, Describe], ("--group", ResourceType::Group, &[Read]))
    };
    let (mut arguments, mut acls) = (vec!["--add", "--allow-principal", &principal, &role], Vec::new());
    for (option, resource_type, name, operations) in
        [("--topic", ResourceType::Topic, &topic, on_topic), (option, own_type, &own, on_own)]
    {
        if !name.is_empty() {
            arguments.extend([option, name]);
            acls.extend(operations.iter().map(|&operation| {
                let (resource_name, principal, host) = (name.as_str().into(), principal.as_str().into(), "*".into());
                Acl {
                    resource_type,
                    resource_name,
                    pattern_type,
                    principal,
                    host,
                    operation,
                    permission: Permission::Allow,
                }
            }));
        }
    }
    arguments.extend(["--resource-pattern-type", pattern_type.name()]);
    form.command("acls", &arguments);
    let sentences: Vec<String> = acls.iter().map(sentence).collect();
    form.effect(html! { @for it in &sentences { p { (Text(it)) } } });

    if form.is_ready() {
        let create = async |client: &mut _| milena_client::acls::create(client, &acls).await;
        match visit.change(&format!("create the ACLs {}", sentences.join("; ")), create).await {
            Ok(()) => return Ok(form.done(ACLS)),
            Err(error) => form.refuse("", &error),
        }
    }
    Ok(form.show("Allow"))
}

fn principal_field(form: &mut Form<'_>) -> String {
    let principal = form.required("principal", "Principal", "User:");
    form.require("principal", principal.split_once(':').is_some_and(|it| !it.1.is_empty()), "Write it as User:name.");
    principal
}

pub(super) async fn delete_acl(visit: &Visit<'_>) -> Outcome {
    let requested =
        ["principal", "permission", "operation", "type", "resource", "pattern", "host"].map(|it| visit.text(it));
    let found = security::acls(visit.pool()).await?.into_iter().find(|acl| {
        let Acl { resource_type, resource_name, pattern_type, principal, host, operation, permission } = acl;
        requested
            == [
                principal,
                permission.name(),
                operation.name(),
                resource_type.name(),
                resource_name,
                pattern_type.name(),
                host,
            ]
    });
    let acl = found.ok_or_else(|| missing("There is no such ACL."))?;

    let mut form = Form::new(visit, "Delete an ACL", ACLS);
    form.effect(html! { p.notice.bad { "This ACL is removed immediately: " (Text(&sentence(&acl))) } });
    form.confirm(&acl.principal);
    acl_command(&mut form, "--remove", &acl);

    if form.is_ready() {
        let delete = async |client: &mut _| security::delete_acl(client, &acl).await;
        match visit.change(&format!("delete the ACL {}", sentence(&acl)), delete).await {
            Ok(()) => return Ok(form.done(ACLS)),
            Err(error) => form.refuse("", &error),
        }
    }
    Ok(form.show("Delete ACL"))
}

fn sentence(acl: &Acl) -> String {
    let Acl { resource_type, resource_name, pattern_type, principal, host, operation, permission } = acl;
    format!("{permission} {principal} from {host} to {operation} on {resource_type} {resource_name} ({pattern_type})")
}

fn acl_command(form: &mut Form<'_>, verb: &str, acl: &Acl) {
    let permission = acl.permission.name().to_lowercase();
    let (principal, host) = (format!("--{permission}-principal"), format!("--{permission}-host"));
    let (operation, pattern) = (acl.operation.name().replace('_', ""), acl.pattern_type.name());
    let resource =
        format!("--{}", acl.resource_type.name().to_lowercase().replace('_', "-").replace("user", "user-principal"));

    let mut arguments = vec![verb, &principal, &acl.principal, &host, &acl.host, "--operation", &operation, &resource];
    if acl.resource_type != ResourceType::Cluster {
        arguments.extend([&acl.resource_name, "--resource-pattern-type", pattern]);
    }
    form.command("acls", &arguments);
}

pub(super) async fn set_quota(visit: &Visit<'_>) -> Outcome {
    let mut form = Form::new(visit, "Set a quota", QUOTAS);
    let mut entity = Entity::new();
    for (kind, label, _) in ENTITY_KINDS {
        let name = form.line(kind, label, "");
        form.hint("A name, <default>, or empty.");
        entity.extend((!name.is_empty()).then(|| (kind.to_owned(), Some(name).filter(|name| name != DEFAULT_ENTITY))));
    }
    form.require("user", !entity.is_empty(), "Enter a user, a client id or an address.");
    let mut kinds = QuotaKind::ALL;
    kinds.sort_by_key(|kind| !kind.key().ends_with("byte_rate"));
    let key = pick(&mut form, "key", "Quota", &kinds, QuotaKind::key).key();
    let limit = form.required("limit", "Limit", "").parse::<f64>().ok().filter(|it| it.is_finite() && *it > 0.0);
    form.hint("Per broker and per second.");
    form.require("limit", limit.is_some(), "Enter a number above 0.");
    quota_command(&mut form, &entity, ["--add-config", &format!("{key}={}", limit.unwrap_or_default())]);

    if form.is_ready() {
        let set = async |client: &mut _| security::set_quota(client, &entity, key, limit).await;
        match visit.change(&format!("set {key} of {}", entity_name(&entity)), set).await {
            Ok(()) => return Ok(form.done(QUOTAS)),
            Err(error) => form.refuse("key", &error),
        }
    }
    Ok(form.show("Save"))
}

pub(super) async fn delete_quota(visit: &Visit<'_>) -> Outcome {
    let part = |(kind, ..): (&str, &str, &str)| {
        let name = visit.fields.get(kind)?;
        Some((kind.to_owned(), (name != DEFAULT_ENTITY).then(|| name.to_owned())))
    };
    let (entity, key): (Entity, _) = (ENTITY_KINDS.into_iter().filter_map(part).collect(), visit.text("key"));

    let mut form = Form::new(visit, "Delete a quota", QUOTAS);
    form.effect(html! {
        p.notice.bad { (Text(&entity_name(&entity))) " loses its own " (Text(key)) ". A default may apply instead." }
    });
    form.confirm(key);
    quota_command(&mut form, &entity, ["--delete-config", key]);

    if form.is_ready() {
        let delete = async |client: &mut _| security::set_quota(client, &entity, key, None).await;
        match visit.change(&format!("delete {key} of {}", entity_name(&entity)), delete).await {
            Ok(()) => return Ok(form.done(QUOTAS)),
            Err(error) => form.refuse("", &error),
        }
    }
    Ok(form.show("Delete quota"))
}

fn quota_command(form: &mut Form<'_>, entity: &Entity, change: [&str; 2]) {
    let mut arguments = vec!["--alter", change[0], change[1]];
    for (kind, _, plural) in ENTITY_KINDS {
        match entity.iter().find(|(candidate, _)| candidate == kind) {
            Some((_, Some(name))) => arguments.extend(["--entity-type", plural, "--entity-name", name]),
            Some((_, None)) => arguments.extend(["--entity-type", plural, "--entity-default"]),
            None => {}
        }
    }
    form.command("configs", &arguments);
}

/// Adds a list of `values` to the form, and returns the selected one. `values` must not be empty.
fn pick<T: Copy>(
    form: &mut Form<'_>,
    field: &'static str,
    label: &'static str,
    values: &[T],
    name: fn(T) -> &'static str,
) -> T {
    let chosen = form.choice(field, label, values.iter().map(|value| (name(*value), name(*value))));
    values.iter().copied().find(|value| name(*value) == chosen).unwrap_or(values[0])
}
