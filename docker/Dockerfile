# The image for people with a registry: builds the binary, keeps nothing else.
#   docker build -f docker/Dockerfile -t crabcache .
FROM rust:1.95-bookworm AS build
WORKDIR /src
COPY Cargo.toml Cargo.lock ./
COPY cluster cluster
COPY jepsen jepsen
COPY benches benches
COPY crates crates
COPY src src
COPY docs docs
# Static; the random numbers straight from the system, since a static glibc does not find them.
ENV RUSTFLAGS='-C target-feature=+crt-static --cfg getrandom_backend="linux_getrandom"'
# A static binary takes a named target: this machine's own, be it x86-64 or ARM.
RUN target=$(rustc -vV | sed -n 's/^host: //p') \
 && cargo build --profile dist --locked --target "$target" --bin crabcache \
 && mkdir -p /data /pki /out \
 && cp "target/$target/dist/crabcache" /out/

FROM scratch
COPY --from=build /out/crabcache /crabcache
COPY LICENSE NOTICE /
COPY --from=build --chown=65532:65532 /data /data
COPY --from=build --chown=65532:65532 /pki /pki
USER 65532:65532
EXPOSE 7001 7201 7401 26379 9090 7101/udp 7301/udp
STOPSIGNAL SIGTERM
# Whether the node is alive, not whether it serves: Swarm replaces what is unhealthy, and a node that
# loads, or waits for others, must not be replaced.
HEALTHCHECK --interval=2s --timeout=2s --start-period=10s --retries=3 \
  CMD ["/crabcache", "healthcheck"]
ENTRYPOINT ["/crabcache"]
CMD ["server"]
