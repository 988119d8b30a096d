#!/usr/bin/env bash
# Makes the password file from the logins in the app's options, then becomes the gateway.
# The base image starts this with an empty environment, so nothing here depends on a variable.
set -euo pipefail

# /data/passwords holds what is set in the web UI. Before there was /data/logins, it was made from the options.
[ -e /data/logins ] || rm -f /data/passwords
rm -f /data/logins.new
jq --raw-output '.logins[] | .username + ":" + .password' /data/options.json | tidegate passwd --batch --keep-blanks /data/logins.new
mv /data/logins.new /data/logins
exec tidegate run --config /etc/tidegate/tidegate.toml
