# The gateway as a container: one static program and the authorities that TLS trusts, nothing else.
# `cross/release` lays everything that is copied here beside this file. docs/containers.md says how to run it.
FROM scratch
# Podman and BuildKit set both. Docker's older builder, which Debian 12 has, sets neither.
ARG TARGETARCH
ARG TARGETVARIANT
COPY ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY tidegate.toml /etc/tidegate/tidegate.toml
COPY LICENSE-APACHE LICENSE-MIT notices.gz sbom.cdx.json /usr/share/doc/tidegate/
COPY tidegate-${TARGETARCH:-amd64}${TARGETVARIANT} /usr/bin/tidegate
COPY --chown=10001:10001 data /data
ENV STATE_DIRECTORY=/data
# Tells the gateway that its loopback address is not the host's.
ENV container=oci
USER 10001:10001
VOLUME ["/data"]
EXPOSE 1883
# A recovery reads the whole store before it answers, and begins anew if it is killed as unhealthy.
HEALTHCHECK --start-period=1h CMD ["/usr/bin/tidegate", "status"]
ENTRYPOINT ["/usr/bin/tidegate"]
CMD ["run", "--config", "/etc/tidegate/tidegate.toml"]
