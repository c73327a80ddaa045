//! The routes. A page only reads; an action shows its form for GET and acts for POST.

mod brokers;
mod census;
mod clients;
mod configs;
mod connectors;
mod dead_letters;
mod deleted_topics;
mod encoding;
mod group_actions;
mod groups;
mod health;
mod mirrors;
mod overview;
mod produce;
mod rebalance;
mod record;
mod records;
mod search;
mod security;
mod security_actions;
mod subject_actions;
mod subjects;
mod topic;
mod topic_actions;
mod topics;

use std::pin::Pin;

use maud::Markup;
use milena_client::Error;
use milena_http::Response;

use crate::{
    audit::Auditing::{self, ByBroker, ByConsole},
    kafka::rights,
    pool::is_unanswered,
    view::{self, frame},
    visit::{Visit, missing},
};

type Outcome = Result<Response, Error>;
type Handler = for<'a> fn(&'a Visit<'a>) -> Pin<Box<dyn Future<Output = Outcome> + 'a>>;

macro_rules! routes {
    ($($route:literal => $handler:path,)*) => { &[$(($route, |visit| Box::pin($handler(visit))),)*] };
    ($($route:literal => $handler:path, $auditing:expr;)*) => { &[$(($route, |visit| Box::pin($handler(visit)), $auditing),)*] };
}

const PAGES: &[(&str, Handler)] = routes! {
    "" => overview::show,
    "search" => search::show,
    "topics" => topics::show,
    "topic" => topic::show,
    "deleted-topics" => deleted_topics::list,
    "tail" => records::tail,
    "export" => records::export,
    "record" => record::show,
    "download" => record::download,
    "subjects" => subjects::list,
    "subject" => subjects::show,
    "groups" => groups::list,
    "group" => groups::show,
    "dead-letters" => dead_letters::show,
    "clients" => clients::show,
    "security" => security::show,
    "brokers" => brokers::list,
    "broker" => brokers::show,
    "mirrors" => mirrors::show,
    "connectors" => connectors::list,
    "connector" => connectors::show,
};

/// Each action says who writes its line in the audit log.
const ACTIONS: &[(&str, Handler, Auditing)] = routes! {
    "create-topic" => topic_actions::create, ByBroker;
    "configure-topic" => configs::change_topic, ByBroker;
    "add-partitions" => topic_actions::add_partitions, ByBroker;
    "delete-records" => topic_actions::delete_records, ByBroker;
    "delete-topic" => topic_actions::delete, ByBroker;
    "undelete-topic" => deleted_topics::undelete, ByBroker;
    "produce" => produce::new, Auditing::None;
    "send-again" => produce::again, Auditing::None;
    "reset-offsets" => group_actions::reset, ByBroker;
    "delete-group" => group_actions::delete, ByBroker;
    "set-user" => security_actions::set_user, ByBroker;
    "delete-user" => security_actions::delete_user, ByBroker;
    "create-acl" => security_actions::create_acl, ByBroker;
    "delete-acl" => security_actions::delete_acl, ByBroker;
    "set-quota" => security_actions::set_quota, ByBroker;
    "delete-quota" => security_actions::delete_quota, ByBroker;
    "grant" => security_actions::grant, ByBroker;
    "configure-broker" => configs::change_broker, ByBroker;
    "rebalance" => rebalance::start, ByBroker;
    "decommission" => rebalance::decommission, ByBroker;
    "cancel-moves" => rebalance::cancel, ByBroker;
    "register-schema" => subject_actions::register, ByConsole("RegisterSchema", "subject");
    "delete-schema" => subject_actions::delete, ByConsole("DeleteSchema", "subject");
    "pause-connector" => connectors::pause, ByConsole("PauseConnector", "connector");
    "resume-connector" => connectors::resume, ByConsole("ResumeConnector", "connector");
    "restart-connector" => connectors::restart, ByConsole("RestartConnector", "connector");
};

pub(crate) fn is_page(route: &str) -> bool {
    PAGES.iter().any(|(name, _)| *name == route)
}

pub(crate) fn auditing(route: &str) -> Auditing {
    ACTIONS.iter().find(|action| action.0 == route).map_or(Auditing::None, |action| action.2)
}

pub(crate) async fn respond(visit: &Visit<'_>) -> Response {
    let page = PAGES.iter().find(|page| page.0 == visit.route).map(|page| page.1);
    let action = ACTIONS.iter().find(|action| action.0 == visit.route).map(|action| action.1);
    let outcome = match (page, action) {
        (Some(_), _) if visit.is_post() => return Response::text(405, "Use GET.\n").with_header("allow", "GET, HEAD"),
        (_, Some(_)) if !visit.may_change => Err(Error::local("AuthorizationException", "This console is read-only.")),
        (Some(handler), _) | (_, Some(handler)) => {
            Box::pin(visit.pool().check_brokers()).await;
            rights::renew(visit.pool(), visit.is_refresh()).await;
            handler(visit).await
        }
        (None, None) => Err(missing("The console has no such page.")),
    };

    outcome.unwrap_or_else(|error| {
        let status = view::status_of(&error);
        // This error page refreshes itself, so the content returns when the cluster responds again.
        let may_pass = status == 502 || (status == 404 && !visit.pool().absent().is_empty());
        let frame = if may_pass && is_page(visit.route) { frame::live } else { frame::still };
        let failure = if is_unanswered(&error) && visit.pool().is_cut_off() {
            view::failure_titled("The cluster does not respond", &error)
        } else {
            view::failure(&error)
        };
        view::html(status, frame(visit, "Error", view::card("", failure)))
    })
}

fn live(visit: &Visit<'_>, title: &str, content: Markup) -> Response {
    view::html(200, frame::live(visit, title, content))
}

fn still(visit: &Visit<'_>, title: &str, content: Markup) -> Response {
    view::html(200, frame::still(visit, title, content))
}
