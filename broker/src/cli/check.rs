//! `milena check`: shows how startup would interpret a configuration. It binds no port and writes no file.

use std::{fmt, process::ExitCode, sync::mpsc};

use milena_config::{Loaded, Sources, explain, load};
use milena_server::startup::{self, Binding};
use tracing::{Event, Level, Subscriber, field::Field};
use tracing_subscriber::{
    Layer, Registry,
    layer::{Context, SubscriberExt as _},
};

use super::{fail, say, serve::Extras};
use crate::monitoring::{Defaults, Ports};

/// Lines are padded to this width, so that their origins form a column.
const WIDTH: usize = 60;

/// Prints every key that is set with its origin, the addresses to bind, and the warnings. An invalid configuration
/// fails as it does at startup: with one line and exit code 1.
pub(super) fn run(sources: &Sources, extras: &Extras) -> ExitCode {
    let loaded = load(sources);
    for (line, origin) in explain(sources, loaded.as_ref().ok().map(|loaded| &loaded.config)) {
        say(&format!("{line:<WIDTH$}  ({origin})"));
    }
    let Loaded { mut config, warnings, .. } = match loaded {
        Ok(loaded) => loaded,
        Err(error) => return fail(&format!("refused: {error}")),
    };
    milena_net::hosts::apply_options(&config.jvm);
    config.refused_if_new.extend_from_slice(&extras.refused_if_new);

    let (sender, logged) = mpsc::channel();
    let checked = tracing::subscriber::with_default(Registry::default().with(Warnings(sender)), || {
        let ports = Ports::read(&config, &sources.environment, Defaults::Closed)?;
        for binding in Binding::of_listeners(&config).into_iter().chain(ports.of_jmx_exporter()) {
            if binding.is_warning() { binding.log() } else { say(&binding.describe()) }
        }
        startup::check(config).map_err(|error| error.to_string())
    });
    for warning in extras.warnings.iter().cloned().chain(warnings).chain(logged.try_iter()) {
        say(&format!("warning: {warning}"));
    }
    if let Err(error) = checked {
        return fail(&format!("refused: {error}"));
    }
    say("The configuration is accepted. All other keys have their defaults.");
    ExitCode::SUCCESS
}

/// Passes on the messages that are logged as warnings or errors.
struct Warnings(mpsc::Sender<String>);

impl<S: Subscriber> Layer<S> for Warnings {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if *event.metadata().level() <= Level::WARN {
            event.record(&mut |_: &Field, message: &dyn fmt::Debug| drop(self.0.send(format!("{message:?}"))));
        }
    }
}
