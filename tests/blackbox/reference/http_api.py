"""Holds docs/reference/openapi.yaml to the code: http_api.py PORT FOLDER, for the gateway that http_api.rs has set up.

The document must be valid, name exactly the routes of src/admin, and describe every field of every response.
TIDEGATE_WRITE_REFERENCE=1 writes its schemas, and the page of routes.
"""
import base64
import http.client
import json
import os
import re
import socket
import sys
import time
from pathlib import Path

import jsonschema
import openapi_spec_validator
import schemas
import yaml

REFERENCE = Path(__file__).resolve().parents[3] / "docs/reference"
WRITE = "TIDEGATE_WRITE_REFERENCE"
MARK = "    # The rest is generated from the types in src/admin and src/model by tests/blackbox/reference.\n"
PATIENCE_SECONDS = 60
PORT, FOLDER = int(sys.argv[1]), Path(sys.argv[2])
# The user whose role an `x-access` names, and those who must be rejected, with the status that they get.
USERS = {"viewer": "bob", "operator": "ann"}
REJECTED = {"viewer": [(None, 401)], "operator": [(None, 401), ("bob", 403)], "socket": [("ann", 404)]}


def plain(method, paths):
    """Calls without a body that succeed."""
    return [(f"{method} {path}", None, 200) for path in paths.split()]


# Request, body, status; in an order in which each finds what it needs.
CALLS = [
    *plain("GET", """
        /health /health/live /health/ready /metrics /status /api /api/v1/overview /api/v1/overview?history=30 /api/v1/live
        /api/v1/login /api/v1/clients /api/v1/clients?sort=name&limit=1 /api/v1/clients/pump /api/v1/clients/logger
        /api/v1/refused /api/v1/queues /api/v1/queues?sort=name&limit=1 /api/v1/queues/orders /api/v1/queues/orders/messages
        /api/v1/queues/dead-letters/messages /api/v1/queues/orders/export /api/v1/topics /api/v1/watch?filter=%23
        /api/v1/retained /api/v1/log /api/v1/config /api/v1/support /api/v1/users /api/v1/acl/explain?user=ann&topic=a
        /api/v1/queues/dead-letters/groups /api/v1/queues/orders/count
        /api/v1/queues/orders/messages?from=0&limit=1 /api/v1/bridges/up /api/v1/bridges/down
        /api/v1/clients?sort=messages&reverse=true&connected=true&link=false&user=pump&qos=1&offset=0
        /api/v1/queues?sort=oldest&reverse=true&find=r&empty=false&offset=1
        /queues /queues/peek?queue=orders /queues/matching/search?queue=orders&whole=true /transactions /store/stats /store/job /arguments
        /queues/matching/search?queue=orders&filter=$queue/%2B /queues/matching/count?queue=orders&filter=$queue/%2B
    """),
    ("GET /api/v1/queues/nobodys", None, 404),
    ("GET /api/v1/acl/explain", None, 400),
    ("GET /queues/matching/search?queue=orders&where=(", None, 400),
    ("POST /api/v1/open", None, 200),
    ("POST /api/v1/queues/new/import", '{"topic":"a","payload":"x","qos":0}\n', 400),
    ("POST /api/v1/login", {"user": "ann", "password": "ann"}, 200),
    ("POST /api/v1/login", {"key": "0"}, 401),
    ("POST /api/v1/logout", None, 200),
    ("POST /api/v1/publish", {"topic": "a", "text": "x", "retain": True}, 200),
    ("DELETE /api/v1/retained?topic=a", None, 200),
    ("GET /api/v1/retained/matching?filter=a/%23", None, 200),
    ("DELETE /api/v1/retained/matching?filter=a/%23", None, 200),
    ("POST /api/v1/retained/resend", None, 200),
    ("POST /api/v1/retained/resend?bridge=nobodys", None, 404),
    ("POST /api/v1/queues/new/import", '{"topic":"a","payload":"x"}\n', 200),
    ("POST /api/v1/queues/new/import", '{"topic":"a"}\n', 400),
    ("POST /api/v1/queues/new/move", {"to": "orders", "seen": 1}, 200),
    ("POST /api/v1/queues/orders/purge", {"name": "orders"}, 200),
    ("POST /api/v1/links/down/retry", None, 200),
    ("POST /api/v1/bridges/down/grant?bytes=5MB", None, 200),
    ("POST /api/v1/bridges/down/grant?bytes=5", None, 400),
    ("PUT /api/v1/users/eve", {}, 200),
    ("DELETE /api/v1/users/eve", None, 200),
    ("POST /api/v1/clients/pump/disconnect", None, 200),
    ("DELETE /api/v1/clients/logger?seen=9", None, 200),
    ("POST /api/v1/reload", None, 200),
    *plain("POST", f"""
        /reload /queues/matching/move?queue=old&to=orders /queues/matching/move?queue=orders&to=old&since=1h
        /queues/matching/purge?queue=old&filter=a /queues/matching/purge?queue=old
        /queues/delete?queue=old /queues/retry?queue=down /transactions/commit?xid=one
        /transactions/rollback?xid=two /store/verify /store/acknowledge /store/backup?to={FOLDER}/backup.db /store/compact
    """),
]


def hold(name, text):
    if os.environ.get(WRITE) == "1":
        (REFERENCE / name).write_text(text)
    assert (REFERENCE / name).read_text() == text, f"docs/reference/{name} is out of date; run this test with {WRITE}=1"


def generate_document():
    written = (REFERENCE / "openapi.yaml").read_text().partition(MARK)[0]
    text = written + MARK
    for name, schema in schemas.referenced(written, yaml.safe_load(written)["components"]["schemas"]).items():
        text += f"    {name}:\n"
        text += "".join(f"      {key}: {json.dumps(value)}\n" for key, value in schema.items() if key != "properties")
        if "properties" in schema:
            text += "      properties:\n"
            text += "".join(f"        {key}: {json.dumps(value)}\n" for key, value in schema["properties"].items())
    hold("openapi.yaml", text)
    return yaml.safe_load(text)


def generate_page(document):
    text = "<!-- Generated from openapi.yaml by tests/blackbox/reference. -->\n# HTTP API\n\n"
    text += "[`openapi.yaml`](openapi.yaml) describes each route, with its access, parameters and responses, in OpenAPI 3.1.\n\n"
    text += document["info"]["description"]
    text += "\n## Errors\n\n" + document["components"]["responses"]["Error"]["description"] + "\n\n| field | meaning |\n|---|---|\n"
    fields = document["components"]["schemas"]["Error"]["properties"]
    hold("http-api.md", text + "".join(f"| `{name}` | {it['description']} |\n" for name, it in fields.items()))


def routes_in_the_sources():
    found = set()
    for file in (schemas.SOURCES / "admin").rglob("*.rs"):
        text = file.read_text().partition("#[cfg(test)]\nmod tests {")[0]
        for path, handlers in re.findall(r'\.route\(\s*"([^"]+)",(.*?)(?=\.route\(|\.with_state\(|;\n|\n}\n)', text, re.DOTALL):
            found.update(f"{method.upper()} {path}" for method in re.findall(r"\b(get|post|put|patch|delete)\(", handlers))
    return found


def closed(schema):
    """The document lets later releases add fields. Here a field that it lacks is a failure."""
    if isinstance(schema, list):
        return [closed(part) for part in schema]
    if not isinstance(schema, dict):
        return schema
    parts = {key: closed(value) for key, value in schema.items()}
    return {"additionalProperties": False, **parts} if "properties" in schema and "type" in schema else parts


def send(request, body, access, user):
    connection = http.client.HTTPConnection("127.0.0.1", PORT, timeout=PATIENCE_SECONDS)
    if access == "socket":
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(PATIENCE_SECONDS)
        connection.sock.connect(str(FOLDER / "data/admin.sock"))
    headers = {"X-Tidegate": "1"}
    if user:
        headers["Authorization"] = "Basic " + base64.b64encode(f"{user}:{user}".encode()).decode()
    if isinstance(body, dict):
        body, headers["Content-Type"] = json.dumps(body), "application/json"
    connection.request(*request.split(), body, headers)
    return connection.getresponse()


def values(response, kind):
    """The JSON values of a response; of a stream of events, the first."""
    if kind == "text/event-stream":
        send("POST /api/v1/publish", {"topic": "event", "text": "x"}, "socket", None).read()
        return [json.loads(next(line for line in response if line.startswith(b"data:"))[5:])]
    body = response.read()
    assert body, "the body is empty"
    return [json.loads(line) for line in body.splitlines()] if kind.endswith("json") else []


class Api:
    def __init__(self, document):
        paths = document["paths"].items()
        self.operations = {f"{method.upper()} {path}": it for path, item in paths for method, it in item.items()}
        self.components, self.succeeded = closed(document["components"]), set()

    def resolve(self, part):
        return self.components[part["$ref"].split("/")[2]][part["$ref"].split("/")[3]] if "$ref" in part else part

    def validate(self, value, schema):
        jsonschema.Draft202012Validator({**closed(schema), "components": self.components}).validate(value)

    def call(self, request, body, status):
        print(request)
        path, _, query = request.partition("?")
        (route,) = (route for route in self.operations if re.fullmatch(re.sub(r"\{\w+\}", "[^/]+", route), path))
        operation = self.operations[route]
        known = {self.resolve(parameter)["name"] for parameter in operation.get("parameters", [])}
        assert set(re.findall(r"(\w+)=", query)) <= known, "a parameter is not in the document"
        if isinstance(body, dict):
            self.validate(body, operation["requestBody"]["content"]["application/json"]["schema"])
        access = operation["x-access"]
        for user, expected in REJECTED.get(access, []):
            self.check(operation, send(request, body, "http", user), expected)
        # Without a login, a health probe has no body.
        role = "viewer" if path.startswith("GET /health") else access
        found = self.check(operation, send(request, body, access, USERS.get(role)), status)
        self.succeeded.update([route] * (status == 200))
        return found

    def check(self, operation, response, status):
        assert response.status == status, f"{response.status} in place of {status}: {response.read(500)}"
        described = self.resolve(operation["responses"].get(str(status)) or operation["responses"]["default"])
        kind = response.getheader("Content-Type").partition(";")[0]
        media, found = described["content"][kind], values(response, kind)
        for value in found:
            self.validate(value, media.get("x-item-schema") or media["schema"])
        response.close()
        return found

    def await_job(self):
        deadline = time.monotonic() + PATIENCE_SECONDS
        while (job := self.call("GET /store/job", None, 200)[0])["running"]:
            assert time.monotonic() < deadline, job
            time.sleep(0.05)
        assert job["error"] is None, job


def main():
    document = generate_document()
    openapi_spec_validator.validate(document)
    api = Api(document)
    generate_page(document)
    differences = routes_in_the_sources() ^ set(api.operations)
    assert not differences, f"only in src/admin, or only in openapi.yaml: {differences}"
    for request, body, status in CALLS:
        api.call(request, body, status)
        if request.startswith("POST /store/"):
            api.await_job()
    assert api.succeeded == set(api.operations), f"add to CALLS: {set(api.operations) - api.succeeded}"


main()
