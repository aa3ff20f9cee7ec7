# Four images, each one binary with the libraries that it loads: no shell, no package manager, user 65532, fine with a
# read-only root file system (the broker writes to /data alone). A fifth, `dev`, adds a shell to the broker: docs/containers.md.
#
#   docker build --target broker -t ottla-broker .        from source
#   docker build --target operator -t ottla-operator .
#   docker build --target tools -t ottla-tools .
#   docker build --target dev -t ottla-dev .
#   docker build --build-arg PROFILE=pgo --target broker …  as in a release: slower to build, faster to run (docs/dev/pgo.md)
#   docker buildx build --platform linux/amd64,linux/arm64 --target broker …
#   make images                                           from the binaries that cargo built here (targets *-local)

ARG RUST_IMAGE=rust:1.100-slim-bookworm

# -- from binaries: the context is a directory with what tools/stage-image.sh laid out, and LICENSE. The legacy builder runs
# every stage before the target, and fails at a COPY that matches no file.
FROM scratch AS broker-local
COPY LICENSE* ottla-broker* /
USER 65532:65532
ENV OTTLA_CONTAINER=broker
WORKDIR /data
EXPOSE 9092
ENTRYPOINT ["/usr/bin/ottla-broker"]

FROM scratch AS operator-local
COPY LICENSE* ottla-operator* /
USER 65532:65532
ENTRYPOINT ["/usr/bin/ottla-operator"]

FROM scratch AS tools-local
COPY LICENSE* ottla-tools* /
USER 65532:65532
WORKDIR /opt/kafka
CMD ["ottla-tools", "--help"]

FROM scratch AS verify-local
COPY LICENSE* ottla-verify* /
USER 65532:65532
ENTRYPOINT ["/usr/bin/ottla-verify"]

FROM scratch AS dev-local
COPY LICENSE* ottla-dev* /
USER 1000:1000
ENV OTTLA_CONTAINER=dev
WORKDIR /opt/kafka
EXPOSE 9092
CMD ["ottla-dev"]

# -- from source. Each platform compiles on its own Rust image, and takes its libraries from there.
FROM $RUST_IMAGE AS source
WORKDIR /src
COPY . .

FROM source AS build
# `quick` compiles sooner, for `make up`. `pgo` adds profile-guided optimization and LTO.
ARG PROFILE=release
# With PROFILE=pgo: a release's profile in the context, in place of the training.
ARG PGO_PROFILE
# BuildKit sets these. They differ in a cross build, which does not train.
ARG BUILDARCH
ARG TARGETARCH
# For `--version`, because the context has no .git: --build-arg OTTLA_COMMIT=$(tools/commit.sh)
ARG OTTLA_COMMIT
RUN if [ "$PROFILE" = pgo ]; then \
      tools/pgo/build.sh target broker operator tools; \
    else \
      cargo build --profile "$PROFILE" --locked --bin ottla-broker --bin ottla-operator --bin ottla-tools; \
    fi && \
    for binary in ottla-broker ottla-operator ottla-tools; do \
      tools/stage-image.sh "/image/$binary" "target/$PROFILE/$binary" || exit; \
    done && \
    rm -rf target

FROM scratch AS operator
COPY --from=build /image/ottla-operator/ /
USER 65532:65532
ENTRYPOINT ["/usr/bin/ottla-operator"]

FROM scratch AS tools
COPY --from=build /image/ottla-tools/ /
USER 65532:65532
WORKDIR /opt/kafka
CMD ["ottla-tools", "--help"]

FROM scratch AS broker
COPY --from=build /image/ottla-broker/ /
USER 65532:65532
ENV OTTLA_CONTAINER=broker
WORKDIR /data
EXPOSE 9092
ENTRYPOINT ["/usr/bin/ottla-broker"]

FROM build AS build-dev
RUN apt-get update && apt-get install -y --no-install-recommends busybox netcat-openbsd
RUN tools/stage-dev.sh /image/ottla-dev /image/ottla-broker/usr/bin/ottla-broker

FROM scratch AS dev
COPY --from=build-dev /image/ottla-dev/ /
USER 1000:1000
ENV OTTLA_CONTAINER=dev
WORKDIR /opt/kafka
EXPOSE 9092
CMD ["ottla-dev"]

FROM source AS build-verify
# For librdkafka.
RUN apt-get update && apt-get install -y --no-install-recommends g++ make libssl-dev pkg-config
ARG OTTLA_COMMIT
RUN cargo build --release --locked --bin ottla-verify && \
    tools/stage-image.sh /image/ottla-verify target/release/ottla-verify

FROM scratch AS verify
COPY --from=build-verify /image/ottla-verify/ /
USER 65532:65532
ENTRYPOINT ["/usr/bin/ottla-verify"]

# Where no target is named.
FROM broker
