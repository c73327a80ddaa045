//! How the quorum of a node begins: `--standalone`, `--initial-controllers` or `--no-initial-controllers`.

use milena_config::{InitialController, ServerConfig, parse_initial_controllers};
use uuid::Uuid;

use super::FormatArguments;

/// What the metadata log dir is formatted for.
pub(super) enum QuorumStart {
    /// `controller.quorum.voters` names the voters, or this node observes the quorum.
    Unspecified,
    /// A quorum of one.
    Standalone,
    /// A quorum of these controllers.
    With(Vec<InitialController>),
    /// This node joins a quorum.
    Joining,
}

impl QuorumStart {
    /// Checks the options against the configuration.
    pub(super) fn new(arguments: &FormatArguments, config: &ServerConfig) -> Result<Self, String> {
        if !config.quorum.voters.is_empty() {
            if arguments.standalone || arguments.initial_controllers.is_some() {
                return Err(
                    "You cannot specify controller.quorum.voters and format the node with --initial-controllers \
                            or --standalone. If you want to use dynamic quorum, please remove controller.quorum.voters \
                            and specify controller.quorum.bootstrap.servers instead."
                        .to_owned(),
                );
            }
            // The file may use `controller.quorum.bootstrap.servers` instead later.
            return Ok(if arguments.no_initial_controllers { Self::Joining } else { Self::Unspecified });
        }
        let is_controller = config.process_roles.controller;
        if arguments.standalone {
            return if is_controller {
                Ok(Self::Standalone)
            } else {
                Err("You cannot use --standalone on a broker node.".to_owned())
            };
        }
        if let Some(controllers) = &arguments.initial_controllers {
            return parse_initial_controllers(controllers).map(Self::With);
        }
        if arguments.no_initial_controllers {
            return Ok(Self::Joining);
        }
        if is_controller {
            return Err("Because controller.quorum.voters is not set on this controller, you must specify one of the \
                        following: --standalone, --initial-controllers, or --no-initial-controllers."
                .to_owned());
        }
        Ok(Self::Unspecified)
    }

    /// The name of the metadata log dir in Kafka's output.
    pub(super) fn directory(&self, node_id: i32) -> &'static str {
        match self {
            Self::Unspecified | Self::Joining => "metadata directory",
            Self::With(_) if self.directory_id(node_id).is_none() => "dynamic metadata directory",
            Self::Standalone | Self::With(_) => "dynamic metadata voter directory",
        }
    }

    /// The id that the list of controllers gives this node's metadata log dir.
    pub(super) fn directory_id(&self, node_id: i32) -> Option<Uuid> {
        let Self::With(controllers) = self else { return None };
        controllers.iter().find(|controller| controller.node_id == node_id).map(|controller| controller.directory_id)
    }

    /// The value of `initial.controllers` for the first startup. Without a value, the node creates a quorum alone.
    pub(super) fn initial_controllers(&self) -> Option<String> {
        match self {
            Self::Unspecified | Self::Standalone => None,
            Self::With(controllers) => Some(controllers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")),
            Self::Joining => Some(String::new()),
        }
    }
}
