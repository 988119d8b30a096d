# The gateway as an app (add-on) of Home Assistant, whose base images have bash, curl and jq.
# `cross/release` lays the programs beside this file, so nothing is compiled on the gateway.
ARG BUILD_FROM=ghcr.io/home-assistant/base:latest
FROM ${BUILD_FROM}
ARG BUILD_ARCH=amd64
COPY tidegate.toml /etc/tidegate/tidegate.toml
COPY run.sh /run.sh
COPY sbom.cdx.json /usr/share/doc/tidegate/
COPY tidegate-${BUILD_ARCH} /usr/bin/tidegate
# A copy over Samba loses the modes, and only BuildKit knows `COPY --chmod`.
RUN chmod 755 /run.sh /usr/bin/tidegate
CMD ["/run.sh"]
