//! Requests for images.

use super::error::{ApiError, Request};
use super::{Client, DEADLINE, Filters, unless_missing};
use bollard::models::{CreateImageInfo, ImageInspect, ImageSummary};
use bollard::query_parameters::{
    CreateImageOptions, ImportImageOptions, ListImagesOptions, RemoveImageOptions, TagImageOptions,
};
use futures::stream::{BoxStream, Stream, StreamExt as _, TryStreamExt as _};
use http::HeaderValue;
use peat_agent_core::failure::Failure;
use std::time::Duration;

/// Docker answers when it has read the whole archive.
const LOAD_DEADLINE: Duration = Duration::from_secs(3600);

impl Client {
    /// Returns `None` if the machine does not have the image.
    pub(crate) async fn image(&self, image: &str) -> Result<Option<ImageInspect>, Failure> {
        let answer = self.send(DEADLINE, async |docker| docker.inspect_image(image).await).await;
        unless_missing(answer).map_err(|error| error.during(Request::Pull, "inspect the image"))
    }

    /// Returns `None` if the machine does not have the image.
    pub(crate) async fn image_id(&self, image: &str) -> Result<Option<String>, Failure> {
        Ok(self.image(image).await?.map(|image| image.id.unwrap_or_default()))
    }

    pub(crate) async fn images(&self, filters: Filters) -> Result<Vec<ImageSummary>, Failure> {
        let options = ListImagesOptions { filters: Some(filters), ..Default::default() };
        self.call("list images", async |docker| docker.list_images(Some(options)).await).await
    }

    /// Pulls an image. `deadline`: until the registry has answered. `credentials`: the value of `X-Registry-Auth`.
    pub(crate) fn pull(
        &self,
        options: CreateImageOptions,
        credentials: Option<HeaderValue>,
        deadline: Duration,
    ) -> Result<BoxStream<'static, Result<CreateImageInfo, ApiError>>, ApiError> {
        let mut docker = self.connect(deadline)?;
        if let Some(credentials) = credentials {
            // bollard's own parameter encodes with `+` and `/`, which Docker cannot decode and treats as no credentials.
            docker = docker.with_request_modifier(move |mut request| {
                request.headers_mut().insert("x-registry-auth", credentials.clone());
                request
            });
        }
        Ok(docker.create_image(Some(options), None, None).map(|part| part.map_err(ApiError::from)).boxed())
    }

    /// Loads what `docker save` would write. `title` is for people.
    pub(crate) async fn load(
        &self,
        title: &str,
        archive: impl Stream<Item = std::io::Result<bytes::Bytes>> + Send + Sync + 'static,
    ) -> Result<(), Failure> {
        let failure = |error: ApiError| error.during(Request::Other, &format!("load the image {title}"));
        let options = ImportImageOptions { quiet: true, ..Default::default() };
        let loaded = self.connect(LOAD_DEADLINE).map_err(failure)?.import_image_stream(options, archive, None);
        loaded.try_for_each(async |_| Ok(())).await.map_err(|error| failure(error.into()))
    }

    /// Makes a name refer to the image with this id, if that still exists.
    pub(crate) async fn tag(&self, id: &str, name: &str) -> Result<(), Failure> {
        let (repo, tag) = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((name, "latest"));
        let options = TagImageOptions { repo: Some(repo.to_owned()), tag: Some(tag.to_owned()) };
        let answer = self.send(DEADLINE, async |docker| docker.tag_image(id, Some(options)).await).await;
        unless_missing(answer).map(drop).map_err(|error| error.during(Request::Other, &format!("tag the image {name}")))
    }

    /// Fails if a container has the image.
    pub(crate) async fn remove_image(&self, image: &str) -> Result<(), Failure> {
        let options = None::<RemoveImageOptions>;
        self.call("remove the image", async |docker| docker.remove_image(image, options, None).await.map(drop)).await
    }
}
