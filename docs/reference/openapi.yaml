openapi: 3.1.0
info:
  title: tidegate
  version: "1"
  description: |
    The API is served on `admin.http`, and on the Unix socket `admin.sock` in the data folder. Later releases only add routes and fields.

    | access (`x-access`) | over TCP |
    |---|---|
    | anyone | no login |
    | local | no login from the gateway itself; a viewer from elsewhere |
    | viewer | a user of `admin.viewers` or `admin.operators` |
    | operator | a user of `admin.operators`, or a key of `tidegate open` |
    | socket | not served |

    - Whoever can open the socket may call every route but login and logout, without credentials.
    - Over TCP, use Basic authentication or the cookie of a login. Every method but GET and HEAD needs the header `X-Tidegate: 1`.
    - `Host` must be an IP address, `localhost`, a local name or one of `admin.names`. This stops DNS rebinding. Health and metrics accept any name.
    - A request may have 16 KiB, or 8 MiB on the socket.
    - A list returns at most 1,000 entries and `next`; pass that as `after`. Under traffic, only `sort=name` returns each entry exactly once.
    - In the document, `x-item-schema` describes each line or event of a stream.
servers:
  - url: http://127.0.0.1:9883
security:
  - basic: []
  - cookie: []
paths:
  /health:
    get:
      summary: "Health state and reasons; 503 if the broker does not respond"
      x-access: local
      security: [{}, basic: [], cookie: []]
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/Health" } } }
        "503":
          description: Unhealthy
          content: { application/json: { schema: { $ref: "#/components/schemas/Health" } } }
        default: { $ref: "#/components/responses/Error" }
  /health/live:
    get:
      summary: "The same as `/health`"
      x-access: local
      security: [{}, basic: [], cookie: []]
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/Health" } } }
        "503":
          description: Unhealthy
          content: { application/json: { schema: { $ref: "#/components/schemas/Health" } } }
        default: { $ref: "#/components/responses/Error" }
  /health/ready:
    get:
      summary: "The same, but 503 unless clients are served"
      x-access: local
      security: [{}, basic: [], cookie: []]
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/Health" } } }
        "503":
          description: Unhealthy
          content: { application/json: { schema: { $ref: "#/components/schemas/Health" } } }
        default: { $ref: "#/components/responses/Error" }
  /metrics:
    get:
      summary: "Metrics in the Prometheus text format"
      x-access: local
      security: [{}, basic: [], cookie: []]
      responses:
        "200":
          description: OK
          content:
            text/plain:
              schema: { type: string }
        default: { $ref: "#/components/responses/Error" }
  /status:
    get:
      summary: "All figures, as `tidegate status --json` prints them"
      x-access: local
      security: [{}, basic: [], cookie: []]
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/Status" } } }
        default: { $ref: "#/components/responses/Error" }
  /api:
    get:
      summary: "A short list of the routes below `/api/v1/`"
      x-access: local
      security: [{}, basic: [], cookie: []]
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [api, routes]
                properties:
                  api: { const: 1 }
                  routes: { type: array, items: { type: string } }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/overview:
    get:
      summary: "Headline, problems, rates and the history of 24 hours"
      x-access: local
      security: [{}, basic: [], cookie: []]
      parameters:
        - { name: history, in: query, schema: { enum: [0, 30] }, description: "0 omits the history; 30 returns 30 days." }
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/Overview" } } }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/live:
    get:
      summary: "Server-sent events every 2 s, for 10 minutes: `overview`, `sample` (with history), `problem`"
      x-access: viewer
      responses:
        "200":
          description: OK
          content:
            text/event-stream:
              schema: { type: string }
              x-item-schema: { anyOf: [{ $ref: "#/components/schemas/Overview" }, { $ref: "#/components/schemas/HealthView" }] }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/login:
    get:
      summary: "The user and role of this session"
      x-access: anyone
      security: []
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [api, name, rights, passwords]
                properties:
                  api: { const: 1 }
                  name: { type: [string, "null"] }
                  rights: { anyOf: [{ $ref: "#/components/schemas/Role" }, { type: "null" }] }
                  passwords: { type: boolean, description: "Password logins are configured." }
        default: { $ref: "#/components/responses/Error" }
    post:
      summary: "Opens a session with a key, or with user and password; sets the cookie"
      x-access: anyone
      security: []
      parameters:
        - { $ref: "#/components/parameters/guard" }
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties:
                key: { type: string }
                user: { type: string }
                password: { type: string }
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [api, name, rights]
                properties:
                  api: { const: 1 }
                  name: { type: string }
                  rights: { $ref: "#/components/schemas/Role" }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/logout:
    post:
      summary: "Ends the session"
      x-access: anyone
      security: []
      parameters:
        - { $ref: "#/components/parameters/guard" }
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/Done" } } }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/open:
    post:
      summary: "Issues a one-time login key, as `tidegate open` does"
      x-access: socket
      security: []
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/Opened" } } }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/clients:
    get:
      summary: "Lists sessions, connected or offline"
      x-access: viewer
      parameters:
        - { name: sort, in: query, schema: { enum: [waiting, messages, per_s, last, name] }, description: "Default: waiting." }
        - { $ref: "#/components/parameters/reverse" }
        - { name: find, in: query, schema: { type: string }, description: "Part of a client ID, user name or address." }
        - { name: connected, in: query, schema: { type: boolean }, description: "Only connected, or only offline sessions." }
        - { name: link, in: query, schema: { type: boolean }, description: "Only the sessions of bridges, or only the others." }
        - { name: user, in: query, schema: { type: string }, description: "Only those of this user." }
        - { name: qos, in: query, schema: { enum: [0, 1, 2] }, description: "Only those that have published with this QoS." }
        - { $ref: "#/components/parameters/limit" }
        - { $ref: "#/components/parameters/offset" }
        - { $ref: "#/components/parameters/after" }
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [api, now, total, clients]
                properties:
                  api: { const: 1 }
                  now: { type: integer, description: "Milliseconds since 1970." }
                  next: { type: [string, "null"], description: "Pass it as `after` for the next page." }
                  total: { type: integer, description: "Matches on all pages." }
                  clients: { type: array, items: { $ref: "#/components/schemas/Client" } }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/clients/{name}:
    get:
      summary: "Session, subscriptions, topics, ACL rules and rejections of a client"
      x-access: viewer
      parameters:
        - { $ref: "#/components/parameters/name" }
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [api, now, client]
                properties:
                  api: { const: 1 }
                  now: { type: integer, description: "Milliseconds since 1970." }
                  client: { $ref: "#/components/schemas/ClientDetails" }
        default: { $ref: "#/components/responses/Error" }
    delete:
      summary: "Deletes an offline session with its messages"
      x-access: operator
      parameters:
        - { $ref: "#/components/parameters/name" }
        - { name: seen, in: query, schema: { type: integer }, description: "Fail if more messages than this are queued." }
        - { $ref: "#/components/parameters/guard" }
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [api, now, ended]
                properties:
                  api: { const: 1 }
                  now: { type: integer, description: "Milliseconds since 1970." }
                  ended: { type: integer, description: "Messages deleted." }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/clients/{name}/disconnect:
    post:
      summary: "Closes the connection of a client; its session stays"
      x-access: operator
      parameters:
        - { $ref: "#/components/parameters/name" }
        - { $ref: "#/components/parameters/guard" }
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [api, now, disconnected]
                properties:
                  api: { const: 1 }
                  now: { type: integer, description: "Milliseconds since 1970." }
                  disconnected: { type: boolean }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/refused:
    get:
      summary: "Recently rejected clients, with cause and remedy"
      x-access: viewer
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [api, now, refused]
                properties:
                  api: { const: 1 }
                  now: { type: integer, description: "Milliseconds since 1970." }
                  refused: { type: array, items: { $ref: "#/components/schemas/Refused" } }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/queues:
    get:
      summary: "Lists all queues"
      x-access: viewer
      parameters:
        - { name: sort, in: query, schema: { enum: [bytes, messages, oldest, name] }, description: "Default: bytes, the largest first." }
        - { $ref: "#/components/parameters/reverse" }
        - { name: find, in: query, schema: { type: string }, description: "Part of a name." }
        - { name: empty, in: query, schema: { type: boolean }, description: "Only empty queues, or only the others." }
        - { $ref: "#/components/parameters/limit" }
        - { $ref: "#/components/parameters/offset" }
        - { $ref: "#/components/parameters/after" }
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [api, now, next, total, empty, queues]
                properties:
                  api: { const: 1 }
                  now: { type: integer, description: "Milliseconds since 1970." }
                  next: { type: [string, "null"], description: "Pass it as `after` for the next page." }
                  total: { type: integer, description: "Matches on all pages." }
                  empty: { type: integer, description: "Empty queues among those that match `find`." }
                  queues: { type: array, items: { $ref: "#/components/schemas/QueueView" } }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/queues/{name}:
    get:
      summary: "One queue, or the sum of the queues of a bridge"
      x-access: viewer
      parameters:
        - { $ref: "#/components/parameters/name" }
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [api, now, queue]
                properties:
                  api: { const: 1 }
                  now: { type: integer, description: "Milliseconds since 1970." }
                  queue: { $ref: "#/components/schemas/QueueView" }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/queues/{name}/messages:
    get:
      summary: "Messages of a queue, at most 100 at a time"
      x-access: operator
      parameters:
        - { $ref: "#/components/parameters/name" }
        - { $ref: "#/components/parameters/limit" }
        - { $ref: "#/components/parameters/where" }
        - { $ref: "#/components/parameters/since" }
        - { $ref: "#/components/parameters/until" }
        - { $ref: "#/components/parameters/from" }
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [api, waiting, messages]
                properties:
                  api: { const: 1 }
                  waiting: { type: integer }
                  next: { type: [integer, "null"], description: "With `from` or a condition: the `from` of the next page." }
                  messages: { type: array, items: { $ref: "#/components/schemas/QueuedMessage" } }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/queues/{name}/groups:
    get:
      summary: "Its messages counted by topic and dead-letter cause"
      x-access: operator
      parameters:
        - { $ref: "#/components/parameters/name" }
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/GroupsEnvelope" } } }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/queues/{name}/move:
    post:
      summary: "Moves messages; repeat until `left` is 0"
      x-access: operator
      parameters:
        - { $ref: "#/components/parameters/name" }
        - { $ref: "#/components/parameters/guard" }
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties:
                to: { type: [string, "null"], description: "The target queue. Default: where each dead letter came from." }
                seen: { type: integer, description: "Fail if more messages than this are queued." }
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [api, moved, left]
                properties:
                  api: { const: 1 }
                  moved: { type: integer }
                  left: { type: integer }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/queues/{name}/purge:
    post:
      summary: "Deletes messages; repeat until `left` is 0"
      x-access: operator
      parameters:
        - { $ref: "#/components/parameters/name" }
        - { $ref: "#/components/parameters/guard" }
      requestBody:
        content:
          application/json:
            schema:
              type: object
              required: [name]
              properties:
                name: { type: string, description: "The name of the queue again, as a confirmation." }
                seen: { type: integer, description: "Fail if more messages than this are queued." }
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [api, deleted, left]
                properties:
                  api: { const: 1 }
                  deleted: { type: integer }
                  left: { type: integer }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/queues/{name}/export:
    get:
      summary: "Messages as JSON lines; an incomplete export ends with error lines"
      x-access: operator
      parameters:
        - { $ref: "#/components/parameters/name" }
        - { $ref: "#/components/parameters/where" }
        - { $ref: "#/components/parameters/since" }
        - { $ref: "#/components/parameters/until" }
      responses:
        "200":
          description: OK
          content:
            application/x-ndjson:
              schema: { type: string }
              x-item-schema: { anyOf: [{ $ref: "#/components/schemas/MessageLine" }, { $ref: "#/components/schemas/Error" }] }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/queues/{name}/import:
    post:
      summary: "Adds such lines to a queue; send the last `left` of them again"
      x-access: operator
      parameters:
        - { $ref: "#/components/parameters/name" }
        - { $ref: "#/components/parameters/guard" }
      requestBody:
        content:
          application/x-ndjson:
            schema: { type: string }
            x-item-schema: { $ref: "#/components/schemas/MessageLine" }
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [api, imported, left]
                properties:
                  api: { const: 1 }
                  imported: { type: integer }
                  left: { type: integer, description: "Lines that found no room." }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/bridges/{name}:
    get:
      summary: "Rules, ledger, outages, certificates and traffic of a bridge"
      x-access: viewer
      parameters:
        - { $ref: "#/components/parameters/name" }
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/BridgeEnvelope" } } }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/links/{name}/retry:
    post:
      summary: "Makes a bridge reconnect now"
      x-access: operator
      parameters:
        - { $ref: "#/components/parameters/name" }
        - { $ref: "#/components/parameters/guard" }
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/Done" } } }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/topics:
    get:
      summary: "The busiest topics"
      x-access: viewer
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/Topics" } } }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/watch:
    get:
      summary: "Live messages as server-sent events, for 10 minutes: `message`, `skipped`, `end`"
      x-access: operator
      parameters:
        - { name: filter, in: query, required: true, schema: { type: string }, description: "A topic filter." }
      responses:
        "200":
          description: OK
          content:
            text/event-stream:
              schema: { type: string }
              x-item-schema: { anyOf: [{ $ref: "#/components/schemas/WatchedMessage" }, { type: object, properties: { skipped: { type: integer } } }] }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/retained:
    get:
      summary: "Lists retained messages"
      x-access: operator
      parameters:
        - { name: filter, in: query, schema: { type: string }, description: "A topic filter. Default: #." }
        - { $ref: "#/components/parameters/limit" }
        - { $ref: "#/components/parameters/after" }
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/RetainedPage" } } }
        default: { $ref: "#/components/responses/Error" }
    delete:
      summary: "Deletes a retained message"
      x-access: operator
      parameters:
        - { name: topic, in: query, required: true, schema: { type: string }, description: "Its topic." }
        - { $ref: "#/components/parameters/guard" }
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/Done" } } }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/publish:
    post:
      summary: "Publishes a message"
      x-access: operator
      parameters:
        - { $ref: "#/components/parameters/guard" }
      requestBody:
        content:
          application/json:
            schema:
              type: object
              required: [topic]
              properties:
                topic: { type: string }
                text: { type: string }
                retain: { type: boolean }
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [api, subscribed]
                properties:
                  api: { const: 1 }
                  subscribed: { type: boolean, description: "It matched a subscription." }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/log:
    get:
      summary: "The last lines of the log"
      x-access: operator
      parameters:
        - { name: after, in: query, schema: { type: integer }, description: "The `next` of the previous response." }
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/Lines" } } }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/reload:
    post:
      summary: "Reloads the configuration; 422 if it is invalid"
      x-access: operator
      parameters:
        - { $ref: "#/components/parameters/guard" }
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/ReloadReport" } } }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/config:
    get:
      summary: "The effective configuration, without secrets"
      x-access: operator
      responses:
        "200":
          description: OK
          content:
            text/plain:
              schema: { type: string }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/support:
    get:
      summary: "A support bundle, as `tidegate support` writes it"
      x-access: operator
      responses:
        "200":
          description: OK
          content:
            application/gzip:
              schema: { type: string }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/users:
    get:
      summary: "Lists users"
      x-access: operator
      parameters:
        - { name: find, in: query, schema: { type: string }, description: "Part of a name." }
        - { $ref: "#/components/parameters/limit" }
        - { $ref: "#/components/parameters/after" }
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [api, users, total, next, file]
                properties:
                  api: { const: 1 }
                  users: { type: array, items: { $ref: "#/components/schemas/User" } }
                  total: { type: integer }
                  next: { type: [string, "null"], description: "Pass it as `after` for the next page." }
                  file: { type: [string, "null"], description: "The configured password file." }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/users/{name}:
    put:
      summary: "Sets a password, or generates one"
      x-access: operator
      parameters:
        - { $ref: "#/components/parameters/name" }
        - { $ref: "#/components/parameters/guard" }
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties:
                password: { type: string }
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [api, password, trouble]
                properties:
                  api: { const: 1 }
                  password: { type: [string, "null"], description: "The generated password." }
                  trouble: { type: [string, "null"], description: "Why the change is not in force yet." }
        default: { $ref: "#/components/responses/Error" }
    delete:
      summary: "Deletes a user"
      x-access: operator
      parameters:
        - { $ref: "#/components/parameters/name" }
        - { $ref: "#/components/parameters/guard" }
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [api, trouble]
                properties:
                  api: { const: 1 }
                  trouble: { type: [string, "null"], description: "Why the change is not in force yet." }
        default: { $ref: "#/components/responses/Error" }
  /api/v1/acl/explain:
    get:
      summary: "Whether the ACL allows an action, and which rule decides"
      x-access: viewer
      parameters:
        - { name: topic, in: query, required: true, schema: { type: string }, description: "A topic name or filter." }
        - { name: user, in: query, schema: { type: string }, description: "Default: anonymous." }
        - { name: client, in: query, schema: { type: string }, description: "A client ID." }
        - { name: action, in: query, schema: { enum: [read, write, subscribe] }, description: "Default: write and read, or subscribe for a filter." }
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [api, answers, notes, has_rules]
                properties:
                  api: { const: 1 }
                  answers: { type: array, items: { $ref: "#/components/schemas/AclAnswer" } }
                  notes: { type: array, items: { type: string } }
                  has_rules: { type: boolean }
        default: { $ref: "#/components/responses/Error" }
  /reload:
    post:
      summary: "The same as `/api/v1/reload`"
      x-access: socket
      security: []
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/ReloadReport" } } }
        default: { $ref: "#/components/responses/Error" }
  /queues:
    get:
      summary: "Named queues and the queues of bridges, with their counters"
      x-access: socket
      security: []
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [queues]
                properties:
                  queues: { type: array, items: { $ref: "#/components/schemas/QueueLine" } }
        default: { $ref: "#/components/responses/Error" }
  /queues/peek:
    get:
      summary: "The first messages of a queue, and its length"
      x-access: socket
      security: []
      parameters:
        - { $ref: "#/components/parameters/queue" }
        - { $ref: "#/components/parameters/count" }
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [messages]
                properties:
                  messages: { type: array, prefixItems: [{ type: array, items: { $ref: "#/components/schemas/Peeked" } }, { type: integer }] }
        default: { $ref: "#/components/responses/Error" }
  /queues/search:
    get:
      summary: "Matching messages; repeat with `from` and `end` while there is a `next`"
      x-access: socket
      security: []
      parameters:
        - { $ref: "#/components/parameters/queue" }
        - { $ref: "#/components/parameters/where" }
        - { $ref: "#/components/parameters/since" }
        - { $ref: "#/components/parameters/until" }
        - { $ref: "#/components/parameters/from" }
        - { $ref: "#/components/parameters/end" }
        - { $ref: "#/components/parameters/count" }
        - { name: whole, in: query, schema: { type: boolean }, description: "Include the payloads." }
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [found]
                properties:
                  found: { $ref: "#/components/schemas/FoundPart" }
        default: { $ref: "#/components/responses/Error" }
  /queues/purge:
    post:
      summary: "Deletes messages, or the matching ones"
      x-access: socket
      security: []
      parameters:
        - { $ref: "#/components/parameters/queue" }
        - { $ref: "#/components/parameters/where" }
        - { $ref: "#/components/parameters/since" }
        - { $ref: "#/components/parameters/until" }
        - { $ref: "#/components/parameters/from" }
        - { $ref: "#/components/parameters/end" }
        - { $ref: "#/components/parameters/count" }
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/Progress" } } }
        default: { $ref: "#/components/responses/Error" }
  /queues/move:
    post:
      summary: "Moves messages, or the matching ones"
      x-access: socket
      security: []
      parameters:
        - { $ref: "#/components/parameters/queue" }
        - { name: to, in: query, schema: { type: string }, description: "The target queue. Default: where each dead letter came from." }
        - { $ref: "#/components/parameters/where" }
        - { $ref: "#/components/parameters/since" }
        - { $ref: "#/components/parameters/until" }
        - { $ref: "#/components/parameters/from" }
        - { $ref: "#/components/parameters/end" }
        - { $ref: "#/components/parameters/count" }
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/Progress" } } }
        default: { $ref: "#/components/responses/Error" }
  /queues/delete:
    post:
      summary: "Deletes a queue"
      x-access: socket
      security: []
      parameters:
        - { $ref: "#/components/parameters/queue" }
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/Progress" } } }
        default: { $ref: "#/components/responses/Error" }
  /queues/retry:
    post:
      summary: "Makes a bridge reconnect now"
      x-access: socket
      security: []
      parameters:
        - { $ref: "#/components/parameters/queue" }
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { const: done } } }
        default: { $ref: "#/components/responses/Error" }
  /transactions:
    get:
      summary: "Lists prepared transactions"
      x-access: socket
      security: []
      responses:
        "200":
          description: OK
          content:
            application/json:
              schema:
                type: object
                required: [transactions]
                properties:
                  transactions: { type: array, items: { $ref: "#/components/schemas/TransactionLine" } }
        default: { $ref: "#/components/responses/Error" }
  /transactions/commit:
    post:
      summary: "Commits one"
      x-access: socket
      security: []
      parameters:
        - { $ref: "#/components/parameters/xid" }
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { const: done } } }
        default: { $ref: "#/components/responses/Error" }
  /transactions/rollback:
    post:
      summary: "Rolls one back"
      x-access: socket
      security: []
      parameters:
        - { $ref: "#/components/parameters/xid" }
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { const: done } } }
        default: { $ref: "#/components/responses/Error" }
  /store/stats:
    get:
      summary: "All counters of the store"
      x-access: socket
      security: []
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { type: object, additionalProperties: { type: integer } } } }
        default: { $ref: "#/components/responses/Error" }
  /store/verify:
    post:
      summary: "Starts a job that verifies the store"
      x-access: socket
      security: []
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/Job" } } }
        default: { $ref: "#/components/responses/Error" }
  /store/compact:
    post:
      summary: "Starts a job that compacts it"
      x-access: socket
      security: []
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/Job" } } }
        default: { $ref: "#/components/responses/Error" }
  /store/acknowledge:
    post:
      summary: "Starts a job that clears a reported loss"
      x-access: socket
      security: []
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/Job" } } }
        default: { $ref: "#/components/responses/Error" }
  /store/backup:
    post:
      summary: "Starts a job that writes a backup"
      x-access: socket
      security: []
      parameters:
        - { name: to, in: query, required: true, schema: { type: string }, description: "Absolute path of the new file." }
        - { name: folder, in: query, schema: { type: string }, description: "DEVICE-INODE of its folder. The job fails if the broker sees another folder there." }
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/Job" } } }
        default: { $ref: "#/components/responses/Error" }
  /store/job:
    get:
      summary: "State and result of the last job; one runs at a time"
      x-access: socket
      security: []
      responses:
        "200":
          description: OK
          content: { application/json: { schema: { $ref: "#/components/schemas/Job" } } }
        default: { $ref: "#/components/responses/Error" }
components:
  securitySchemes:
    basic: { type: http, scheme: basic }
    cookie: { type: apiKey, in: cookie, name: tidegate }
  parameters:
    guard: { name: X-Tidegate, in: header, required: true, schema: { const: "1" }, description: "Against cross-site requests." }
    name: { name: name, in: path, required: true, schema: { type: string }, description: "Percent-encoded." }
    limit: { name: limit, in: query, schema: { type: integer }, description: "Maximum number of entries." }
    after: { name: after, in: query, schema: { type: string }, description: "The `next` of the previous page." }
    offset: { name: offset, in: query, schema: { type: integer }, description: "Entries to skip." }
    reverse: { name: reverse, in: query, schema: { type: boolean }, description: "Reverse the order." }
    queue: { name: queue, in: query, required: true, schema: { type: string }, description: "Name of a queue." }
    xid: { name: xid, in: query, required: true, schema: { type: string }, description: "ID of a prepared transaction." }
    where: { name: where, in: query, schema: { type: string }, description: "A STOMP selector." }
    since: { name: since, in: query, schema: { type: string }, description: "A time ago, such as 2h, or a time in UTC." }
    until: { name: until, in: query, schema: { type: string }, description: "Like `since`." }
    from: { name: from, in: query, schema: { type: integer }, description: "0, or the `next` of the previous response." }
    end: { name: end, in: query, schema: { type: integer }, description: "The `end` of the previous response." }
    count: { name: count, in: query, schema: { type: integer }, description: "Maximum number of messages." }
  responses:
    Error:
      description: "An error is a JSON object. Only a missing or malformed parameter or body is reported in plain text."
      content:
        application/json: { schema: { $ref: "#/components/schemas/Error" } }
        text/plain: { schema: { type: string } }
  schemas:
    Error:
      type: object
      required: [error]
      properties:
        error: { type: string, description: "What is wrong, for people. Always present." }
        code: { type: string, description: "A word for programs, such as `login`, `rights` or `unknown_queue`. Not every error has one." }
        line: { type: integer, description: "Import, with the code `line`: the number of the first invalid line, counted from 1. Nothing was imported." }
        detail: { type: string, description: "Import: what is wrong with that line, without its number." }
        character: { type: [integer, "null"], description: "Search on the socket: the position of the mistake in a selector." }
        paths: { type: array, items: { type: string }, description: "Unknown path: the top-level paths that exist." }
    Done:
      type: object
      required: [api]
      properties:
        api: { const: 1 }
    Progress:
      type: object
      properties:
        progress: { type: array, prefixItems: [{ type: integer }, { type: integer }], description: "Messages handled, and messages left. Repeat until none is left." }
        found: { $ref: "#/components/schemas/FoundPart", description: "With a condition or a cursor, in place of `progress`." }
    User:
      type: object
      required: [name, rights]
      properties:
        name: { type: string }
        rights: { anyOf: [{ $ref: "#/components/schemas/Role" }, { type: "null" }] }
    AclAnswer:
      type: object
      required: [action, allowed, rule, text]
      properties:
        action: { type: string }
        allowed: { type: boolean }
        rule: { type: [string, "null"], description: "File and line of the deciding rule." }
        text: { type: string }
    QueuedMessage:
      type: object
      required: [topic, at, bytes, text, properties, origin, reason, detail, count]
      properties:
        topic: { type: string }
        at: { type: integer, description: "Milliseconds since 1970." }
        bytes: { type: integer }
        text: { type: [string, "null"], description: "The start of the payload, if it is text." }
        properties: { type: array, items: { type: array, prefixItems: [{ type: string }, { type: string }] } }
        origin: { type: [string, "null"], description: "Dead letter: its queue." }
        reason: { type: [string, "null"], description: "Dead letter: why." }
        detail: { type: [string, "null"], description: "Dead letter: what the central broker said." }
        count: { type: [integer, "null"], description: "Dead letter: its redeliveries." }
    MessageLine:
      type: object
      required: [topic]
      properties:
        topic: { type: string }
        number: { type: [integer, "null"], description: "Position in the queue; ignored by an import." }
        published: { type: integer, description: "Milliseconds since 1970." }
        properties: { type: array, items: { type: array, prefixItems: [{ type: string }, { type: string }] } }
        payload_bytes: { type: integer }
        payload: { type: string, description: "If it is UTF-8." }
        payload_base64: { type: string, description: "Otherwise." }
