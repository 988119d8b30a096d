# https://developers.home-assistant.io/docs/apps/configuration
name: tidegate
version: "0.19.0"
slug: tidegate
description: MQTT broker that keeps messages on disk and forwards them to a central broker whenever the uplink allows
arch:
  - aarch64
  - amd64
startup: system
# The base image brings its own init process.
init: false
ports:
  1883/tcp: 1883
  8883/tcp: null
  61613/tcp: null
ports_description:
  1883/tcp: MQTT
  8883/tcp: MQTT with TLS, if a file in the configuration folder has a listener for it
  61613/tcp: STOMP, if a file in the configuration folder has a listener for it
# Bridges and everything else: files *.toml in this folder.
map:
  - type: app_config
    read_only: false
    path: /etc/tidegate/conf.d
  - type: ssl
# A copy of the store while it is written is not a whole one.
backup: cold
watchdog: tcp://[HOST]:[PORT:1883]
# Apps such as zigbee2mqtt find the broker by this.
services:
  - mqtt:provide
options:
  logins: []
  mqtt_service: true
schema:
  logins:
    - username: str
      password: password
  mqtt_service: bool
