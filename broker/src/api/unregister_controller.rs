//! UnregisterController (94): removes a controller's registration from the metadata (KIP-1312).

use ottla_controller::{ApiError, Controller, ControllerError, ControllerResult};
use ottla_quorum::{MetadataImage, MetadataRecord};
use ottla_security::{Operation, Resource};
use ottla_wire::ErrorCode;
use ottla_wire::messages::{UnregisterControllerRequest, UnregisterControllerResponse};
use ottla_wire::records::metadata::UnregisterControllerRecord;

use super::RequestContext;
use crate::broker::NodeContext;

/// Requires `Alter` on the cluster.
pub(crate) async fn handle_on_controller(
    node: &NodeContext,
    context: &RequestContext,
    request: UnregisterControllerRequest,
) -> UnregisterControllerResponse {
    if !node.allows(context, Operation::Alter, Resource::Cluster) {
        return error_response(&request, &ApiError::from(ErrorCode::ClusterAuthorizationFailed));
    }

    let active = node.node_id;
    node.controller
        .submit_request(request, error_response, move |controller, request| {
            unregister(controller, request, active)
        })
        .await
}

fn unregister(
    controller: &mut Controller,
    request: &UnregisterControllerRequest,
    active: i32,
) -> Result<UnregisterControllerResponse, ControllerError> {
    let id = request.controller_id;
    match unregistration_record(controller.image(), id == active, id) {
        Ok(record) => {
            Ok(controller.write(ControllerResult { records: vec![record], response: Default::default() })?)
        }
        Err(error) => Ok(error_response(request, &error)),
    }
}

/// Checks that the controller can be unregistered, and returns the record that does so.
fn unregistration_record(
    image: &MetadataImage,
    is_active: bool,
    id: i32,
) -> Result<MetadataRecord, ApiError> {
    if is_active {
        let message = format!("controller {id} is the active controller: stop it first");
        return Err(ApiError::new(ErrorCode::InvalidRequest, message));
    }
    if !image.metadata_version().is_some_and(|level| level.has_controller_unregistration()) {
        let message = "unregistering a controller requires metadata.version 4.4-IV2 or later";
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
    }
    if !image.cluster.controllers.contains_key(&id) {
        return Err(ErrorCode::ControllerIdNotRegistered.into());
    }

    Ok(UnregisterControllerRecord { controller_id: id, ..Default::default() }.into())
}

pub(crate) fn error_response(
    _: &UnregisterControllerRequest,
    error: &ApiError,
) -> UnregisterControllerResponse {
    UnregisterControllerResponse {
        error_code: error.code.code(),
        error_message: Some(error.message.clone()),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use ottla_quorum::bootstrap::feature_level;
    use ottla_quorum::metadata_version::MetadataVersion;
    use ottla_wire::records::metadata::RegisterControllerRecord;

    use super::*;

    #[test]
    fn only_the_active_controller_cannot_be_unregistered() {
        let image = |level: &str| {
            let level = MetadataVersion::from_name(level).unwrap().level();
            let registered = RegisterControllerRecord { controller_id: 7, ..Default::default() };
            let mut image = MetadataImage::default();
            image.apply(&feature_level(MetadataVersion::FEATURE, level).record).unwrap();
            image.apply(&registered.into()).unwrap();
            image
        };
        let mut newest = image("4.4-IV2");
        let code = |image: &MetadataImage, is_active, id| {
            unregistration_record(image, is_active, id).map_err(|error| error.code)
        };

        assert_eq!(code(&newest, true, 7), Err(ErrorCode::InvalidRequest));
        assert_eq!(code(&image("4.4-IV1"), false, 7), Err(ErrorCode::UnsupportedVersion));

        newest.apply(&code(&newest, false, 7).unwrap()).unwrap();
        assert_eq!(code(&newest, false, 7), Err(ErrorCode::ControllerIdNotRegistered));
    }
}
