# All images, from source. It needs Docker 23 or newer with buildx. Those of a release come from `cargo xtask release`.
#   docker build --target operator -t peat-operator:1.0.0-rc.1 .
#   docker build --target node     -t peat-node:1.0.0-rc.1 .
#   docker build --target agent    -t peat-agent:1.0.0-rc.1 .
#   docker build --target bridge   -t peat-bridge:1.0.0-rc.1 .
#   docker build --target relay    -t peat-relay:1.0.0-rc.1 .

FROM rust:1.95-slim-bookworm AS source
# For the node's allocator.
RUN apt-get update && apt-get install --yes --no-install-recommends make && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
# `--version` prints it: --build-arg PEAT_COMMIT=$(git rev-parse --short=8 HEAD)
ARG PEAT_COMMIT
ENV PEAT_COMMIT=$PEAT_COMMIT

# Each image compiles only its own binaries. The mounts keep crates and objects for the next one.
FROM source AS build-operator
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked --mount=type=cache,target=/src/target,sharing=locked \
    sh packaging/image-root.sh /out peat-operator kubectl-peat

FROM source AS build-node
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked --mount=type=cache,target=/src/target,sharing=locked \
    sh packaging/image-root.sh /out peat-node && mkdir -p /empty/peat-node

FROM source AS build-agent
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked --mount=type=cache,target=/src/target,sharing=locked \
    sh packaging/image-root.sh /out peat-agent

FROM source AS build-bridge
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked --mount=type=cache,target=/src/target,sharing=locked \
    sh packaging/image-root.sh /out peat-bridge

FROM rust:1.95-slim-bookworm AS build-relay
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    cargo install --locked iroh-relay@1.4.1 --features server --no-track --root /out/usr \
    && ldd /out/usr/bin/iroh-relay | grep -o '/[^ ]*' | xargs -I{} cp --parents -L {} /out

FROM scratch AS relay
COPY --from=build-relay /out /
ENV RUST_LOG=info
USER 65532:65532
ENTRYPOINT ["/usr/bin/iroh-relay"]

# Backtraces of a panic would load the symbol tables for good; the message and the place are in the log without them.
FROM scratch AS operator
COPY --from=build-operator /out /
ENV PATH=/usr/bin RUST_BACKTRACE=0
USER 65532:65532
ENTRYPOINT ["/usr/bin/peat-operator"]

FROM scratch AS bridge
COPY --from=build-bridge /out /
ENV PATH=/usr/bin RUST_BACKTRACE=0
USER 65532:65532
ENTRYPOINT ["/usr/bin/peat-bridge"]

# The agent starts other programs: `docker compose` for compose projects, and for virtual machines virsh, qemu-img and
# genisoimage. They talk to the Docker and libvirt of the host, whose sockets have to be mounted.
FROM debian:bookworm-slim AS agent
RUN apt-get update \
    && apt-get install --yes --no-install-recommends libvirt-clients qemu-utils genisoimage \
    && rm -rf /var/lib/apt/lists/*
COPY --from=docker:28-cli /usr/local/bin/docker /usr/local/bin/
COPY --from=docker:28-cli /usr/local/libexec/docker/cli-plugins/docker-compose /usr/local/libexec/docker/cli-plugins/
COPY --from=build-agent /out/usr/bin/peat-agent /usr/bin/
ENV RUST_BACKTRACE=0
ENTRYPOINT ["/usr/bin/peat-agent"]

FROM scratch AS node
COPY --from=build-node /out /
# A new volume has the owner of the folder that it is mounted on.
COPY --from=build-node --chown=65532:65532 /empty /data
ENV PATH=/usr/bin RUST_BACKTRACE=0
USER 65532:65532
ENTRYPOINT ["/usr/bin/peat-node"]
