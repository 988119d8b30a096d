#!/usr/bin/env bash
# Makes the password file from the logins in the app's options, offers the broker to other apps, then becomes the gateway.
# The base image starts this with an empty environment; `with-contenv` has the container's variables.
set -euo pipefail

readonly SERVICE_USER=tidegate-apps

# `supervisor METHOD [OPTION...]`: a request about the service `mqtt`.
supervisor() {
    local socket token way=()
    socket="$(with-contenv printenv SUPERVISOR_SOCKET)" || true
    token="$(with-contenv printenv SUPERVISOR_TOKEN)" || true
    # The Supervisor knows an app by its socket, and is closing its TCP port. An older one has no socket.
    if [ -n "$socket" ]; then
        way=(--unix-socket "$socket")
    elif [ -n "$token" ]; then
        way=(--header "Authorization: Bearer $token")
    else
        return 1
    fi
    curl --silent --show-error --fail --max-time 10 --output /dev/null "${way[@]}" \
        --request "$@" http://supervisor/services/mqtt
}

# Apps such as zigbee2mqtt ask the Supervisor for the broker's address and a login.
provide_service() {
    # It keeps the entry of an earlier start or of another broker, and refuses a second one.
    supervisor DELETE 2>/dev/null || true
    jq --null-input --arg host "$HOSTNAME" --arg username "$SERVICE_USER" --rawfile password /data/service-password \
        '{$host, port: 1883, ssl: false, protocol: "3.1.1", $username, $password}' |
        supervisor POST --header 'Content-Type: application/json' --data-binary @-
}

provides="$(jq '.mqtt_service != false' /data/options.json)"
# Other apps read the password only when they start, so it stays the same.
if [ ! -s /data/service-password ]; then
    (umask 077 && od -An -N24 -tx1 /dev/urandom | tr -d ' \n' >/data/service-password)
fi

# /data/passwords holds what is set in the web UI. Before there was /data/logins, it was made from the options.
[ -e /data/logins ] || rm -f /data/passwords
rm -f /data/logins.new
{
    jq --raw-output '.logins[] | .username + ":" + .password' /data/options.json
    if "$provides"; then echo "$SERVICE_USER:$(cat /data/service-password)"; fi
} | tidegate passwd --batch --keep-blanks /data/logins.new
# The gateway would take an empty file for a lost one, and admit the logins of its last good copy.
echo "# Made from the app's options at each start." >>/data/logins.new
mv /data/logins.new /data/logins

if "$provides" && ! provide_service; then
    echo "The Supervisor has not accepted the service mqtt. Restart this app, or enter a login in the other apps." >&2
fi
# After a clean stop, a first start on a refused file or a taken port fails. The Supervisor makes no second one, so
# remove the record of that stop.
rm -f /data/last-good.stopped
# By this the gateway knows that its network interface stands for all uplinks of the host.
export container=home-assistant
exec tidegate run --config /etc/tidegate/tidegate.toml
