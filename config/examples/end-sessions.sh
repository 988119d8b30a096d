#!/bin/sh
# Deletes the offline sessions whose client IDs begin with PREFIX, with their messages. Needs curl and jq.
#
#     sudo ./end-sessions.sh PREFIX [DATA_DIR]
set -eu

prefix=${1:?name the prefix of the client IDs, such as grafana_}
socket=${2:-/var/lib/tidegate}/admin.sock

api() { curl -fsS --unix-socket "$socket" "$@"; }

# The gateway lists one page of clients at a time.
while true; do
    page=$(api -G 'localhost/api/v1/clients?connected=false&link=false' --data-urlencode "find=$prefix")
    urls=$(printf '%s' "$page" |
        jq -r --arg prefix "$prefix" '.clients[].client | select(startswith($prefix)) | @uri "url=localhost/api/v1/clients/\(.)"')
    [ -n "$urls" ] || break
    printf '%s\n' "$urls" | api -X DELETE --config - >/dev/null
done
