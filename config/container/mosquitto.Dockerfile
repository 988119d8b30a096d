# The second tag: the gateway with the paths and the user of the image `eclipse-mosquitto`, in whose place it runs.
# `cross/release` lays everything that is copied here beside this file. docs/containers.md says how to run it.
FROM scratch
# Podman and BuildKit set both. Docker's older builder, which Debian 12 has, sets neither.
ARG TARGETARCH
ARG TARGETVARIANT
COPY ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY LICENSE-APACHE LICENSE-MIT notices.gz sbom.cdx.json /usr/share/doc/tidegate/
COPY tidegate-${TARGETARCH:-amd64}${TARGETVARIANT} /usr/bin/tidegate
COPY mosquitto.conf /mosquitto/config/mosquitto.conf
COPY mosquitto-no-auth.conf /mosquitto-no-auth.conf
# For a container that starts as root and has `user mosquitto` in its file.
COPY mosquitto.passwd /etc/passwd
COPY --chown=1883:1883 data /mosquitto/data
COPY --chown=1883:1883 data /mosquitto/log
# Where `persistence_location /mosquitto/data` puts the store. It is there without that line too.
ENV STATE_DIRECTORY=/mosquitto/data/tidegate
# Tells the gateway that its loopback address is not the host's.
ENV container=oci
USER 1883:1883
VOLUME ["/mosquitto/data"]
EXPOSE 1883
# The file may move the store, and a volume may hide the file.
# A recovery reads the whole store before it answers, and begins anew if it is killed as unhealthy.
HEALTHCHECK --start-period=1h CMD ["/usr/bin/tidegate", "status", "--config-if-exists", "/mosquitto/config/mosquitto.conf"]
ENTRYPOINT ["/usr/bin/tidegate"]
CMD ["run", "--config", "/mosquitto/config/mosquitto.conf"]
