# Image of majorityd: only the binary, system libraries and the licences, without a shell. The binary is static, so
# you can copy it into any other image. Build it from the top of the source tree:
#
#   docker build --file deploy/Dockerfile --tag majorityd --build-arg MAJORITYD_COMMIT="$(git log -1 --format='%h %cs')" .
#
# It runs as user 65532, and works with a read-only root file system (docker run --read-only).

# Image for building: Rust, a C compiler and glibc 2.34 or later.
ARG RUST_IMAGE=rust:1-slim-trixie
# Image for running: the public CA certificates, and libraries for programs that you add.
ARG RUNTIME_IMAGE=gcr.io/distroless/cc-debian13:nonroot

FROM ${RUST_IMAGE} AS build
WORKDIR /source
# Some C code contains its build date. A fixed date makes builds reproducible.
ENV SOURCE_DATE_EPOCH=0
# As in .cargo/config.toml.
ENV AWS_LC_SYS_NO_JITTER_ENTROPY=1

# Build the dependencies first, with empty files instead of our sources. This layer is cached until
# the dependencies change.
COPY Cargo.toml Cargo.lock ./
COPY clients/rust/Cargo.toml clients/rust/
COPY tests/model/Cargo.toml tests/model/
COPY src/command/Cargo.toml src/command/
COPY src/engine/Cargo.toml src/engine/
COPY src/runtime/Cargo.toml src/runtime/
COPY src/sim/Cargo.toml src/sim/
COPY src/tools/Cargo.toml src/tools/
COPY tests/harness/rust/Cargo.toml tests/harness/rust/
RUN mkdir clients/rust/src \
 && echo 'fn main() {}' | tee build.rs clients/rust/build.rs src/main.rs src/sim/main.rs > /dev/null \
 && touch clients/rust/src/lib.rs tests/model/lib.rs src/lib.rs src/engine/lib.rs src/runtime/lib.rs \
    src/command/lib.rs src/tools/lib.rs tests/harness/rust/lib.rs \
 && cargo build --locked --profile dist --bin majorityd

# The licences of the dependencies.
COPY LICENSE ./
COPY deploy/notices deploy/
RUN deploy/notices --glibc > NOTICES

COPY build.rs ./
COPY proto proto
COPY clients/rust clients/rust
COPY src src
ARG MAJORITYD_COMMIT=
# Cargo compares modification times, and the sources may be older than the empty files above. Link glibc, and not
# musl: that ignores search domains for names with `ndots` dots, so some pods would not find their servers.
RUN touch build.rs clients/rust/build.rs clients/rust/src/lib.rs src/main.rs src/lib.rs src/*/lib.rs \
 && cargo rustc --locked --profile dist --bin majorityd -- -C target-feature=+crt-static

FROM ${RUNTIME_IMAGE}
COPY --from=build /source/target/dist/majorityd /usr/local/bin/majorityd
COPY --from=build /source/LICENSE /source/NOTICES /usr/share/doc/majorityd/
USER 65532:65532
EXPOSE 7480
# Configure it with environment variables (MAJORITYD__SECTION__KEY) or a mounted file
# (MAJORITYD_CONFIG). To accept connections from outside the container, set grpc.listen, grpc.tls
# and access.file: docs/guides/security.md explains them.
ENTRYPOINT ["/usr/local/bin/majorityd"]
CMD ["serve"]
# The daemon is healthy if it reaches a quorum. The check needs no token. With TLS, set MAJORITYD_ENDPOINT and
# MAJORITYD_TLS_CA for it. `status` is unsuitable, because its exit code also reports unavailable nodes, which are no
# fault of this daemon.
HEALTHCHECK --interval=10s --timeout=5s --start-period=10s --retries=3 \
    CMD ["/usr/local/bin/majorityd", "probe", "--quorum"]
