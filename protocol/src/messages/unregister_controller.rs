//! UnregisterController (key 94), version 0.

use kafka_protocol::protocol::StrBytes;

use super::flexible::flexible_api;
use crate::flexible_structs;

flexible_api!(94, 0..=0, UnregisterControllerRequest, UnregisterControllerResponse);

flexible_structs! {
    pub struct UnregisterControllerRequest {
        controller_id: i32,
    }

    pub struct UnregisterControllerResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<StrBytes>,
    }
}
