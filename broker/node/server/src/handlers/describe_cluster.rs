//! DescribeCluster (key 60): lists the brokers with their addresses for this listener. On a controller listener, it
//! lists the controllers.
//!
//! Versions 0-2: v1 endpoint type (KIP-919), v2 fenced brokers (KIP-1073). A request for the other endpoint type gets
//! MISMATCHED_ENDPOINT_TYPE, and one for an unknown type UNSUPPORTED_ENDPOINT_TYPE. Source:
//! `AuthHelper.computeDescribeClusterResponse`.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::{BrokerId, DescribeClusterRequest, DescribeClusterResponse};

use super::context::{Context, EndpointType};
use super::support::endpoints::{Endpoint, controllers, endpoint, some_alive_broker};
use super::support::permission::OnCluster;
use super::support::wire::text;

pub(super) fn handle(
    context: &Context<'_>,
    request: DescribeClusterRequest,
    describe: OnCluster,
    alter: OnCluster,
) -> DescribeClusterResponse {
    let here = context.connection.endpoint_type;
    if here == EndpointType::Controller
        && let Err((code, message)) = alter.require(context)
    {
        return DescribeClusterResponse::default().with_error_code(code).with_error_message(message);
    }
    let (of_here, other) = match here {
        EndpointType::Broker => ("BROKER", "CONTROLLER"),
        EndpointType::Controller => ("CONTROLLER", "BROKER"),
    };
    let refusal = match request.endpoint_type {
        requested if requested == here as i8 => None,
        1 | 2 => Some((
            // Clients of version 0 do not know MISMATCHED_ENDPOINT_TYPE.
            if context.version == 0 { ResponseError::InvalidRequest } else { ResponseError::MismatchedEndpointType },
            format!("The request was sent to an endpoint of type {of_here}, but we wanted an endpoint of type {other}"),
        )),
        unknown => Some((ResponseError::UnsupportedEndpointType, format!("Unsupported endpoint type {unknown}"))),
    };
    if let Some((error, message)) = refusal {
        return DescribeClusterResponse::default()
            .with_error_code(error.code())
            .with_error_message(Some(text(&message)))
            .with_controller_id(BrokerId(-1));
    }
    let image = context.node.image();
    let describe_node = |endpoint: Endpoint, fenced| {
        DescribeClusterBroker::default()
            .with_broker_id(endpoint.id)
            .with_host(endpoint.host)
            .with_port(endpoint.port)
            .with_rack(endpoint.rack)
            .with_is_fenced(context.version >= 2 && fenced)
    };
    let (controller_id, nodes) = match here {
        EndpointType::Broker => {
            let brokers = image.brokers.iter().filter(|broker| request.include_fenced_brokers || !broker.fenced);
            let described = brokers.filter_map(|broker| Some(describe_node(endpoint(context, broker)?, broker.fenced)));
            (some_alive_broker(&image, context.correlation_id), described.collect())
        }
        EndpointType::Controller => {
            let leader = context.node.controller.quorum().leader;
            let described = controllers(context).into_iter().map(|controller| describe_node(controller, false));
            (BrokerId(leader.map_or(-1, |leader| leader.id)), described.collect())
        }
    };
    let mut response = DescribeClusterResponse::default()
        .with_endpoint_type(here as i8)
        .with_cluster_id(text(&context.node.cluster_id))
        .with_controller_id(controller_id)
        .with_brokers(nodes);
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = describe.authorized_operations(context);
    }
    response
}
