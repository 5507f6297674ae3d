# Compiles a static binary in a container, and makes an image that contains only that binary.
#   docker build -f docker/Dockerfile -t crabcache .
ARG BASE_IMAGE=rust:1.100-bookworm

# The files that .dockerignore selects. Tests inspect this stage, which needs no base image.
FROM scratch AS source
COPY . /src

FROM $BASE_IMAGE AS build
COPY --from=source /src /src
WORKDIR /src
ARG PROFILE=dist
# For `crabcache --version`, since the build has no Git repository.
ARG CRABCACHE_COMMIT
# Static; the random numbers straight from the system, since a static glibc does not find them.
ENV RUSTFLAGS='-C target-feature=+crt-static --cfg getrandom_backend="linux_getrandom"'
# A static binary takes a named target: this machine's own, be it x86-64 or ARM.
RUN target=$(rustc -vV | sed -n 's/^host: //p') \
 && cargo build --profile "$PROFILE" --locked --target "$target" --bin crabcache \
 && mkdir -p /data /pki /out \
 && cp target/"$target"/*/crabcache /out/

FROM scratch
COPY --from=build /out/crabcache /crabcache
COPY LICENSE NOTICE /
COPY --from=build --chown=65532:65532 /data /data
COPY --from=build --chown=65532:65532 /pki /pki
# An empty directory for the temporary files of `export`, `import` and `restore`.
COPY --from=build --chown=65532:65532 /data /tmp
# Makes /data the default directory, and the node warn about ports that are left on loopback. The
# image changes no setting, since a variable would override the user's configuration file.
ENV CRABCACHE_IN_CONTAINER=1
VOLUME /data
USER 65532:65532
EXPOSE 7001 7201 7401 26379 9090 7101/udp 7301/udp
STOPSIGNAL SIGTERM
# Whether the node is alive, not whether it serves: Swarm replaces what is unhealthy, and a node that
# loads, or waits for others, must not be replaced.
HEALTHCHECK --interval=2s --timeout=2s --start-period=10s --retries=3 \
  CMD ["/crabcache", "healthcheck"]
ENTRYPOINT ["/crabcache"]
CMD ["server"]
