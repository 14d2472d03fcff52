//! Translates the protocol's gRPC calls into provider requests, and the responses back.

use crate::{
    Attribute, AttributeSource, ProviderCall, ProviderDiagnostic, ProviderRequest, ProviderResponse, Schemas,
    plugin::{Empty, grpc_controller_server::GrpcController},
    protocol::{
        ApplyReply, ApplyRequest, AttributePath, Block, ConfigureRequest, Diagnostic, DynamicValue, ImportReply,
        ImportRequest, ImportedResource, PlanReply, PlanRequest, ReadReply, ReadRequest, Schema, SchemaReply,
        SchemaRequest, ServerCapabilities, Step, StopReply, StopRequest, UpgradeReply, UpgradeRequest,
        ValidateProviderReply, ValidateReply, ValidateRequest, ValidateResourceRequest, provider_server::Provider,
        step::Selector,
    },
};
use rmpv::Value;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

/// The gRPC service that Terraform calls.
#[derive(Clone)]
pub(crate) struct Service {
    pub schemas: Arc<Schemas>,
    pub questions: mpsc::Sender<ProviderCall>,
    pub stop: CancellationToken,
}

impl Service {
    async fn ask(&self, ask: ProviderRequest) -> Result<ProviderResponse, Status> {
        let (answer, answered) = oneshot::channel();
        let stopped = |_| Status::unavailable("the provider has stopped");
        self.questions.send(ProviderCall { ask, answer }).await.map_err(|_| stopped(()))?;
        answered.await.map_err(|_| stopped(()))
    }
}

/// Decodes a value. Terraform always sends MessagePack.
fn read(value: Option<DynamicValue>) -> Result<Value, Status> {
    let Some(value) = value.filter(|value| !value.msgpack.is_empty()) else { return Ok(Value::Nil) };
    rmpv::decode::read_value(&mut value.msgpack.as_slice())
        .map_err(|error| Status::invalid_argument(format!("a value cannot be read: {error}")))
}

fn write(value: &Value) -> Result<Option<DynamicValue>, Status> {
    let mut msgpack = Vec::new();
    rmpv::encode::write_value(&mut msgpack, value).map_err(|error| Status::internal(error.to_string()))?;
    Ok(Some(DynamicValue { msgpack, json: Vec::new() }))
}

fn schema(description: &str, attributes: &[Attribute]) -> Schema {
    let attributes = attributes.iter().map(|attribute| crate::protocol::Attribute {
        name: attribute.name.to_owned(),
        r#type: attribute.kind.as_bytes().to_vec(),
        description: attribute.description.to_owned(),
        required: attribute.value_source == AttributeSource::Configuration,
        optional: matches!(attribute.value_source, AttributeSource::OptionalInConfiguration | AttributeSource::Both),
        computed: matches!(attribute.value_source, AttributeSource::Provider | AttributeSource::Both),
        sensitive: attribute.is_sensitive,
    });
    let block = Block { version: 0, attributes: attributes.collect(), description: description.to_owned() };
    Schema { version: 0, block: Some(block) }
}

fn path(attribute: &str) -> AttributePath {
    let selector = Some(Selector::AttributeName(attribute.to_owned()));
    AttributePath { steps: vec![Step { selector }] }
}

fn diagnostics(remarks: Vec<ProviderDiagnostic>) -> Vec<Diagnostic> {
    let remarks = remarks.into_iter().map(|remark| Diagnostic {
        severity: if remark.is_error { 1 } else { 2 },
        summary: remark.summary,
        detail: remark.detail,
        attribute: remark.attribute.map(path),
    });
    remarks.collect()
}

#[tonic::async_trait]
impl Provider for Service {
    async fn get_provider_schema(&self, _: Request<SchemaRequest>) -> Result<Response<SchemaReply>, Status> {
        let resources = self.schemas.resources.iter();
        let resources =
            resources.map(|(kind, (description, attributes))| (kind.clone(), schema(description, attributes)));
        Ok(Response::new(SchemaReply {
            provider: Some(schema("", self.schemas.provider)),
            resource_schemas: resources.collect(),
            server_capabilities: Some(ServerCapabilities { plan_destroy: true }),
            diagnostics: Vec::new(),
        }))
    }

    async fn validate_provider_config(
        &self,
        _: Request<ValidateRequest>,
    ) -> Result<Response<ValidateProviderReply>, Status> {
        Ok(Response::new(ValidateProviderReply::default()))
    }

    /// Nothing to do: Terraform checks the types, and planning checks the rest.
    async fn validate_resource_config(
        &self,
        _: Request<ValidateResourceRequest>,
    ) -> Result<Response<ValidateReply>, Status> {
        Ok(Response::new(ValidateReply::default()))
    }

    /// Each schema has only one version, so the state is returned unchanged.
    async fn upgrade_resource_state(&self, request: Request<UpgradeRequest>) -> Result<Response<UpgradeReply>, Status> {
        let json = request.into_inner().raw_state.unwrap_or_default().json;
        let upgraded_state = Some(DynamicValue { msgpack: Vec::new(), json });
        Ok(Response::new(UpgradeReply { upgraded_state, diagnostics: Vec::new() }))
    }

    async fn configure_provider(&self, request: Request<ConfigureRequest>) -> Result<Response<ValidateReply>, Status> {
        let config = read(request.into_inner().config)?;
        let answer = self.ask(ProviderRequest::Configure { config }).await?;
        Ok(Response::new(ValidateReply { diagnostics: diagnostics(answer.remarks) }))
    }

    async fn read_resource(&self, request: Request<ReadRequest>) -> Result<Response<ReadReply>, Status> {
        let ReadRequest { type_name: kind, current_state, private } = request.into_inner();
        let answer = self.ask(ProviderRequest::Read { kind, state: read(current_state)?, private }).await?;
        Ok(Response::new(ReadReply {
            new_state: write(&answer.state)?,
            diagnostics: diagnostics(answer.remarks),
            private: answer.private,
        }))
    }

    async fn plan_resource_change(&self, request: Request<PlanRequest>) -> Result<Response<PlanReply>, Status> {
        let PlanRequest { type_name: kind, prior_state, proposed_new_state, prior_private: private, .. } =
            request.into_inner();
        let (prior, proposed) = (read(prior_state)?, read(proposed_new_state)?);
        let answer = self.ask(ProviderRequest::Plan { kind, prior, proposed, private }).await?;
        Ok(Response::new(PlanReply {
            planned_state: write(&answer.state)?,
            requires_replace: answer.replace.into_iter().map(path).collect(),
            planned_private: answer.private,
            diagnostics: diagnostics(answer.remarks),
        }))
    }

    async fn apply_resource_change(&self, request: Request<ApplyRequest>) -> Result<Response<ApplyReply>, Status> {
        let ApplyRequest { type_name: kind, prior_state, planned_state, planned_private: private, .. } =
            request.into_inner();
        let (prior, planned) = (read(prior_state)?, read(planned_state)?);
        let answer = self.ask(ProviderRequest::Apply { kind, prior, planned, private }).await?;
        Ok(Response::new(ApplyReply {
            new_state: write(&answer.state)?,
            private: answer.private,
            diagnostics: diagnostics(answer.remarks),
        }))
    }

    async fn import_resource_state(&self, request: Request<ImportRequest>) -> Result<Response<ImportReply>, Status> {
        let ImportRequest { type_name, id } = request.into_inner();
        let answer = self.ask(ProviderRequest::Import { kind: type_name.clone(), id }).await?;
        let imported = match answer.state {
            Value::Nil => Vec::new(),
            state => vec![ImportedResource { type_name, state: write(&state)?, private: answer.private }],
        };
        Ok(Response::new(ImportReply { imported_resources: imported, diagnostics: diagnostics(answer.remarks) }))
    }

    /// Cancels nothing: calls in flight are short and should finish.
    async fn stop_provider(&self, _: Request<StopRequest>) -> Result<Response<StopReply>, Status> {
        Ok(Response::new(StopReply::default()))
    }
}

#[tonic::async_trait]
impl GrpcController for Service {
    async fn shutdown(&self, _: Request<Empty>) -> Result<Response<Empty>, Status> {
        self.stop.cancel();
        Ok(Response::new(Empty {}))
    }
}
