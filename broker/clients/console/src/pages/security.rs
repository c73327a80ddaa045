//! Users, ACLs and quotas.

use maud::{Markup, html};
use milena_client::Error;
use milena_metadata::acl::{PatternType, Permission};

use super::{Outcome, live};
use crate::{
    kafka::security::{self, Entity, Quota},
    view::{
        self, action, badge,
        frame::heading,
        text::{Text, byte_rate},
    },
    visit::{Visit, link},
};

/// The name of a default entity in forms and links.
pub(super) const DEFAULT_ENTITY: &str = "<default>";

pub(super) async fn show(visit: &Visit<'_>) -> Outcome {
    let (list, label, form) = match visit.text("tab") {
        "acls" => (acls(visit).await, "Create ACL", "./create-acl"),
        "quotas" => (quotas(visit).await, "Set quota", "./set-quota"),
        _ => (users(visit).await, "Create user", "./set-user"),
    };
    let actions = html! { @if list.is_ok() {
        @if visit.text("tab") == "acls" { (action(visit, "", "Allow a client", "./grant")) " " }
        (action(visit, "primary", label, form))
    } };
    let content = html! {
        (heading(None, "Security", actions))
        (view::tabs(visit, "./security", &[("", "Users"), ("acls", "ACLs"), ("quotas", "Quotas")]))
        (view::filter(visit, "Filter", html! {}))
        (view::card("", list.unwrap_or_else(|error| view::failure(&error))))
    };
    Ok(live(visit, "Security", content))
}

async fn users(visit: &Visit<'_>) -> Result<Markup, Error> {
    let mut users = security::users(visit.pool()).await?;
    users.retain(|(name, _)| view::is_wanted(visit, &[name]));

    let (shown, pager) = view::paged(visit, &users);
    let rows = html! {
        @for (name, mechanisms) in shown { tr {
            td.wrap {
                a.name href=(link("security", &[("tab", "acls"), ("q", &format!("User:{name}"))])) { (Text(name)) }
            }
            td { @for mechanism in mechanisms { (badge("plain", mechanism.name())) " " } }
            td.number {
                @let mechanism = mechanisms.first().map_or("", |mechanism| mechanism.name());
                @let form = link("set-user", &[("user", name), ("mechanism", mechanism)]);
                (action(visit, "small", "Set password", &form)) " "
                (action(visit, "small risky", "Delete", &link("delete-user", &[("user", name)])))
            }
        } }
    };
    let none = view::empty("No SCRAM users", "PLAIN users are defined in the brokers' configuration.");
    Ok(html! { (view::table(&["User", "Mechanisms", ""], rows, none)) (pager) })
}

async fn acls(visit: &Visit<'_>) -> Result<Markup, Error> {
    let mut acls = security::acls(visit.pool()).await?;
    acls.retain(|acl| view::is_wanted(visit, &[&acl.principal, &acl.resource_name]));

    let (shown, pager) = view::paged(visit, &acls);
    let rows = html! {
        @for acl in shown { tr {
            td.wrap.name { (Text(&acl.principal)) }
            td { (badge(if acl.permission == Permission::Allow { "good" } else { "bad" }, acl.permission.name())) }
            td { (acl.operation.name()) }
            td.wrap {
                span.faint { (acl.resource_type.name()) } " " code { (Text(&acl.resource_name)) }
                @if acl.pattern_type == PatternType::Prefixed { " " (badge("plain", "prefix")) }
            }
            td { code { (Text(&acl.host)) } }
            td.number { (action(visit, "small risky", "Delete", &link("delete-acl", &[
                ("principal", &acl.principal),
                ("permission", acl.permission.name()),
                ("operation", acl.operation.name()),
                ("type", acl.resource_type.name()),
                ("resource", &acl.resource_name),
                ("pattern", acl.pattern_type.name()),
                ("host", &acl.host),
            ]))) }
        } }
    };
    let columns = ["Principal", "Permission", "Operation", "Resource", "Host", ""];
    Ok(html! { (view::table(&columns, rows, view::empty("No ACLs", ""))) (pager) })
}

async fn quotas(visit: &Visit<'_>) -> Result<Markup, Error> {
    let mut quotas = security::quotas(visit.pool()).await?;
    quotas.retain(|quota| view::is_wanted(visit, &[&entity_name(&quota.entity), &quota.key]));

    let (shown, pager) = view::paged(visit, &quotas);
    let to = |route, quota: &Quota| {
        let parts = quota.entity.iter().map(|(kind, name)| (kind.as_str(), name.as_deref().unwrap_or(DEFAULT_ENTITY)));
        link(
            route,
            &parts.chain([("key", quota.key.as_str()), ("limit", &quota.value.to_string())]).collect::<Vec<_>>(),
        )
    };
    let rows = html! {
        @for quota in shown { tr {
            td.wrap.name { (Text(&entity_name(&quota.entity))) }
            td { code { (Text(&quota.key)) } }
            td.number { @if quota.key.ends_with("byte_rate") { (byte_rate(quota.value)) } @else { (quota.value) } }
            td.number {
                (action(visit, "small", "Edit", &to("set-quota", quota))) " "
                (action(visit, "small risky", "Delete", &to("delete-quota", quota)))
            }
        } }
    };
    let none = view::empty("No quotas", "A quota limits the rate of a user, a client id or an address.");
    Ok(html! { (view::table(&["For", "Quota", ">Limit", ""], rows, none)) (pager) })
}

pub(super) fn entity_name(entity: &Entity) -> String {
    let parts = entity.iter().map(|(kind, name)| format!("{kind} {}", name.as_deref().unwrap_or(DEFAULT_ENTITY)));
    parts.collect::<Vec<_>>().join(", ")
}
