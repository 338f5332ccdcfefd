//! Requests for networks and volumes.

use super::error::{ApiError, Request};
use super::{Client, DEADLINE, Filters, unless_gone, unless_missing};
use bollard::models::{
    EndpointSettings, Network, NetworkConnectRequest, NetworkCreateRequest, Volume, VolumeCreateRequest,
};
use bollard::query_parameters::{InspectNetworkOptions, ListNetworksOptions, ListVolumesOptions, RemoveVolumeOptions};
use peat_agent_core::failure::Failure;
use std::collections::HashMap;

impl Client {
    pub(crate) async fn networks(&self, filters: Filters) -> Result<Vec<Network>, Failure> {
        let options = ListNetworksOptions { filters: Some(filters) };
        self.call("list networks", async |docker| docker.list_networks(Some(options)).await).await
    }

    /// A text that changes when Docker has stopped all containers and started again. Docker recreates its default bridge
    /// at each start, unless live restore has kept the containers running.
    pub(crate) async fn run_id(&self) -> Result<String, Failure> {
        let options = None::<InspectNetworkOptions>;
        let answer = self.send(DEADLINE, async |docker| docker.inspect_network("bridge", options).await).await;
        let bridge =
            unless_missing(answer).map_err(|error| error.during(Request::Other, "inspect the default network"))?;
        Ok(bridge.and_then(|bridge| bridge.id).unwrap_or_default())
    }

    pub(crate) async fn create_network(&self, name: &str, labels: HashMap<String, String>) -> Result<(), Failure> {
        let request = NetworkCreateRequest { name: name.to_owned(), labels: Some(labels), ..Default::default() };
        self.call(&format!("create the network {name}"), async |docker| docker.create_network(request).await.map(drop))
            .await
    }

    /// Succeeds if the network does not exist.
    pub(crate) async fn remove_network(&self, name: &str) -> Result<(), Failure> {
        let answer = self.send(DEADLINE, async |docker| docker.remove_network(name).await).await;
        unless_gone(answer)
            .map(drop)
            .map_err(|error| error.during(Request::Other, &format!("remove the network {name}")))
    }

    pub(crate) async fn connect_to_network(
        &self,
        id: &str,
        network: &str,
        endpoint_config: Option<EndpointSettings>,
    ) -> Result<(), Failure> {
        let request = NetworkConnectRequest { container: id.to_owned(), endpoint_config };
        let action = format!("connect the container to the network {network}");
        self.call(&action, async |docker| docker.connect_network(network, request).await).await
    }

    /// Creates a volume unless it exists.
    pub(crate) async fn create_volume(&self, request: VolumeCreateRequest) -> Result<Volume, ApiError> {
        self.send(DEADLINE, async |docker| docker.create_volume(request).await).await
    }

    pub(crate) async fn volumes(&self, filters: Filters) -> Result<Vec<Volume>, Failure> {
        let options = ListVolumesOptions { filters: Some(filters) };
        let listed = self.call("list volumes", async |docker| docker.list_volumes(Some(options)).await).await?;
        Ok(listed.volumes.unwrap_or_default())
    }

    /// Succeeds if the volume does not exist, and keeps it if a container uses it.
    pub(crate) async fn remove_volume(&self, name: &str) -> Result<(), Failure> {
        let options = None::<RemoveVolumeOptions>;
        let answer = self.send(DEADLINE, async |docker| docker.remove_volume(name, options).await).await;
        unless_gone(answer)
            .map(drop)
            .map_err(|error| error.during(Request::Other, &format!("remove the volume {name}")))
    }
}
