# Generators of clients restrict how this file is written; `.ci/run generated_clients` runs two of them.
# * Use no YAML aliases, and no response in `components` that is only a `$ref`.
# * List `application/json` first among several types. A generated client parses only one.
# * In a form, put nothing beside a `$ref`. The TypeScript client would send that field as `[object Blob]`.
openapi: 3.1.0
info:
  title: etcd v1 API
  version: '1'
  summary: The HTTP API of an event-sourced, replicated key-value store.
  license: {name: Apache-2.0, identifier: Apache-2.0}
  description: |
    Every machine serves this API at its client port, and this file at `/v1/openapi.yaml`.
    The etcd v3 API and its JSON gateway are not described here.

    **Keys.** A key such as `/app/port` contains slashes. Send them as they are (`/v1/keys/app/port`), or as `%2F`
    (`/v1/keys/app%2Fport`), as generated clients do: both name the same key. The leading slash is optional.
    For the root, leave `{key}` empty, or give it the value `/`.

    **Fields.** `POST`, `PUT` and `DELETE` take their fields in a URL-encoded body or in the query; this file shows
    the usual place. The body takes precedence. A write refuses an unknown or repeated field. A read ignores it,
    and names it in `X-Etcd-Ignored`, unless it names a position, such as `index` or `at`: that is refused.
    Booleans may have any letter case, or be `1` and `0`.

    **JSON lines.** A response of the type `application/x-ndjson` has one JSON object on each line. `x-itemSchema`
    describes one line.

    **Responses.** Later versions may add fields. Flags that are false are mostly left out. An error is one line of
    text, with a code for programs in `X-Etcd-Error`, and sometimes the next step in `X-Etcd-Hint`.
    After any error but 504, nothing was changed.

    **HEAD** works wherever `GET` does, except for `/v1/commits`, `/v1/feed` and `/v1/state`. It never waits for an event.

    **Conditional headers.** There are no entity tags. So every read but a watch responds to `If-None-Match: *`
    with 304, and to an `If-Match` other than `*` with 412.
servers:
  - {url: /, description: The machine that has served this file.}
  - {url: 'http://127.0.0.1:4001', description: A local machine with the default port.}
security: [{}, {password: []}, {token: []}, {certificate: []}]
tags:
  - {name: keys, description: 'Read, write and list keys.'}
  - {name: watches, description: Follow changes.}
  - {name: history, description: Read the past.}
  - {name: undo, description: Put keys back.}
  - {name: erasing, description: Remove values from the history.}
  - {name: cluster, description: Inspect and change the cluster.}
  - {name: quotas, description: Limit the size of subtrees.}
  - {name: accounts, description: 'Users, roles and tokens.'}
  - {name: monitoring, description: Health and metrics.}
  - name: admin socket
    description: These work only on `admin.sock` in the data directory. The client port responds with 403.

paths:
  /v1/keys/{key}:
    parameters:
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/exact'
    get:
      operationId: getKey
      tags: [keys]
      summary: Read a key, a directory or a subtree
      description: |
        | request | response |
        |---|---|
        | a key | one object; with `raw`, the value alone |
        | a directory | an array of its children, sorted by name |
        | `recursive` or `prefix` | JSON lines: one for each value, sorted by key |
        | and `stream` | those lines, a line `STATE`, and then every later event |

        `Accept: text/event-stream` makes a subtree a stream of server-sent events.
        `cluster` and `caught_up` have an effect only on a stream that resumes.
        Generated clients expect one JSON document here, so they read a subtree with `listKeys`.
      parameters:
        - $ref: '#/components/parameters/raw'
        - {name: recursive, in: query, schema: {type: boolean}, description: List all values at or below the key.}
        - $ref: '#/components/parameters/prefix'
        - $ref: '#/components/parameters/children'
        - $ref: '#/components/parameters/match'
        - $ref: '#/components/parameters/ignore_case'
        - $ref: '#/components/parameters/leases'
        - $ref: '#/components/parameters/limit'
        - $ref: '#/components/parameters/start'
        - $ref: '#/components/parameters/at'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/min_index'
        - name: stream
          in: query
          description: Follow a subtree after listing it. Not with `at`, `limit` or `start`.
          schema: {type: boolean}
        - name: after
          in: query
          description: Resume a stream after this event number, without the listing. One beyond the newest event gets 410.
          schema: {$ref: '#/components/schemas/Count'}
        - $ref: '#/components/parameters/cluster'
        - $ref: '#/components/parameters/caught_up'
        - $ref: '#/components/parameters/action'
        - $ref: '#/components/parameters/bookmarks'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/Last-Event-ID'
        - $ref: '#/components/parameters/If-Match'
        - $ref: '#/components/parameters/If-None-Match'
      responses:
        '200':
          description: The key, the directory or the subtree.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
            X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
            X-Etcd-Next: {$ref: '#/components/headers/X-Etcd-Next'}
            X-Etcd-Prefix: {$ref: '#/components/headers/X-Etcd-Prefix'}
            X-Accel-Buffering: {$ref: '#/components/headers/X-Accel-Buffering'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/KeyOrDirectory'}
            application/x-ndjson:
              schema: {$ref: '#/components/schemas/JsonLines'}
              x-itemSchema:
                anyOf:
                  - $ref: '#/components/schemas/Entry'
                  - $ref: '#/components/schemas/Bookmark'
                  - $ref: '#/components/schemas/CaughtUp'
                  - $ref: '#/components/schemas/Event'
                  - $ref: '#/components/schemas/StreamError'
            text/event-stream: {schema: {$ref: '#/components/schemas/ServerSentEvents'}}
            text/plain: {schema: {type: string, description: A raw value that is UTF-8.}}
            application/octet-stream: {schema: {type: string, format: binary, description: Any other raw value.}}
        '304':
          description: 'The key exists, and the request has `If-None-Match: *`.'
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
            X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
            X-Etcd-Next: {$ref: '#/components/headers/X-Etcd-Next'}
            X-Etcd-Prefix: {$ref: '#/components/headers/X-Etcd-Prefix'}
        '404': {$ref: '#/components/responses/NotFound'}
        '410':
          $ref: '#/components/responses/Gone'
          description: The state of `at` or `start` is no longer kept or is erased, or a stream cannot resume there, as for a watch.
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: setKey
      tags: [keys]
      summary: Set a key, or refresh its time to live
      description: |
        Responds once the write is on the disks of a majority. Missing directories are created.
        If `prevValue` or `prevExist` does not hold, the status is 400, with the code `test-failed` or `key-exists`.

        With `raw`, the body is the value, and all other fields are in the query.
      parameters:
        - $ref: '#/components/parameters/raw'
        - $ref: '#/components/parameters/ttl'
        - $ref: '#/components/parameters/prevValue'
        - $ref: '#/components/parameters/prevExist'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/If-Match'
        - $ref: '#/components/parameters/If-None-Match'
      requestBody: {$ref: '#/components/requestBodies/Set'}
      responses:
        '200': {$ref: '#/components/responses/Changed'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '410': {$ref: '#/components/responses/Gone'}
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: setKeyByPost
      tags: [keys]
      summary: The same as PUT
      parameters:
        - $ref: '#/components/parameters/raw'
        - $ref: '#/components/parameters/ttl'
        - $ref: '#/components/parameters/prevValue'
        - $ref: '#/components/parameters/prevExist'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/If-Match'
        - $ref: '#/components/parameters/If-None-Match'
      requestBody: {$ref: '#/components/requestBodies/Set'}
      responses:
        '200': {$ref: '#/components/responses/Changed'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '410': {$ref: '#/components/responses/Gone'}
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteKey
      tags: [keys]
      summary: Delete a key or a directory
      parameters:
        - $ref: '#/components/parameters/prevValue'
        - $ref: '#/components/parameters/deleteDirectory'
        - $ref: '#/components/parameters/deleteSubtree'
        - $ref: '#/components/parameters/rawPrevValue'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/If-Match'
        - $ref: '#/components/parameters/If-None-Match'
      responses:
        '200': {$ref: '#/components/responses/Changed'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '410': {$ref: '#/components/responses/Gone'}
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}

  /v1/keys:
    get:
      operationId: listKeys
      tags: [keys]
      summary: List all keys with a prefix
      description: |
        The same as `/v1/keys/{key}` with an empty key. The response is always JSON lines, so generated clients read a
        subtree with this operation.
      parameters:
        - name: prefix
          in: query
          required: true
          description: All keys that begin with these bytes. `/app/` selects those below `/app`.
          schema: {type: string, minLength: 1}
        - $ref: '#/components/parameters/match'
        - $ref: '#/components/parameters/ignore_case'
        - $ref: '#/components/parameters/leases'
        - $ref: '#/components/parameters/limit'
        - $ref: '#/components/parameters/start'
        - $ref: '#/components/parameters/at'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/timeout'
      responses:
        '200':
          description: JSON lines, one for each value, sorted by key.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
            X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
            X-Etcd-Next: {$ref: '#/components/headers/X-Etcd-Next'}
            X-Etcd-Prefix: {$ref: '#/components/headers/X-Etcd-Prefix'}
          content:
            application/x-ndjson:
              schema: {$ref: '#/components/schemas/JsonLines'}
              x-itemSchema:
                anyOf:
                  - $ref: '#/components/schemas/Entry'
                  - $ref: '#/components/schemas/StreamError'
        '410': {$ref: '#/components/responses/Gone'}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: setExactKey
      tags: [keys]
      summary: Set a key that no path names
      parameters:
        - $ref: '#/components/parameters/exactKey'
        - $ref: '#/components/parameters/raw'
        - $ref: '#/components/parameters/ttl'
        - $ref: '#/components/parameters/prevValue'
        - $ref: '#/components/parameters/prevExist'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/If-Match'
        - $ref: '#/components/parameters/If-None-Match'
      requestBody: {$ref: '#/components/requestBodies/Set'}
      responses:
        '200': {$ref: '#/components/responses/Changed'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '410': {$ref: '#/components/responses/Gone'}
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: setExactKeyByPost
      tags: [keys]
      summary: The same as PUT
      parameters:
        - $ref: '#/components/parameters/exactKey'
        - $ref: '#/components/parameters/raw'
        - $ref: '#/components/parameters/ttl'
        - $ref: '#/components/parameters/prevValue'
        - $ref: '#/components/parameters/prevExist'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/If-Match'
        - $ref: '#/components/parameters/If-None-Match'
      requestBody: {$ref: '#/components/requestBodies/Set'}
      responses:
        '200': {$ref: '#/components/responses/Changed'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '410': {$ref: '#/components/responses/Gone'}
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteExactKey
      tags: [keys]
      summary: Delete a key that no path names
      parameters:
        - $ref: '#/components/parameters/exactKey'
        - $ref: '#/components/parameters/prevValue'
        - $ref: '#/components/parameters/deleteDirectory'
        - $ref: '#/components/parameters/deleteSubtree'
        - $ref: '#/components/parameters/rawPrevValue'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/If-Match'
        - $ref: '#/components/parameters/If-None-Match'
      responses:
        '200': {$ref: '#/components/responses/Changed'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '410': {$ref: '#/components/responses/Gone'}
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}

  /v1/testAndSet/{key}:
    parameters:
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/exact'
      - $ref: '#/components/parameters/raw'
      - $ref: '#/components/parameters/ttl'
      - $ref: '#/components/parameters/prevValue'
      - $ref: '#/components/parameters/timeout'
      - $ref: '#/components/parameters/Idempotency-Key'
      - $ref: '#/components/parameters/If-Match'
      - $ref: '#/components/parameters/If-None-Match'
    put:
      operationId: testAndSet
      tags: [keys]
      summary: Compare and swap
      description: A set that requires `prevValue`. If the key has another value, the error is 400 `test-failed`.
      requestBody: {$ref: '#/components/requestBodies/TestAndSet'}
      responses:
        '200': {$ref: '#/components/responses/Changed'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '410': {$ref: '#/components/responses/Gone'}
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: testAndSetByPost
      tags: [keys]
      summary: The same as PUT
      requestBody: {$ref: '#/components/requestBodies/TestAndSet'}
      responses:
        '200': {$ref: '#/components/responses/Changed'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '410': {$ref: '#/components/responses/Gone'}
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}

  /v1/list/{key}:
    get:
      operationId: listDirectory
      tags: [keys]
      summary: List a directory as the etcd of 2013 did
      description: |
        **The response is neither one JSON document nor JSON lines**, whatever `Accept` says: it is one line of
        objects with spaces between them. New programs should read the directory from `/v1/keys`.
      parameters:
        - $ref: '#/components/parameters/key'
        - $ref: '#/components/parameters/exact'
        - $ref: '#/components/parameters/limit'
        - $ref: '#/components/parameters/start'
        - $ref: '#/components/parameters/at'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/timeout'
      responses:
        '200':
          description: The children, sorted by name. The schema is that of one child.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
            X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
            X-Etcd-Next: {$ref: '#/components/headers/X-Etcd-Next'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Child'}}
        '404': {$ref: '#/components/responses/NotFound'}
        '410': {$ref: '#/components/responses/Gone'}
        default: {$ref: '#/components/responses/Error'}

  /v1/watch/{key}:
    parameters:
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/exact'
      - $ref: '#/components/parameters/prefix'
      - name: after
        in: query
        description: Start after this event number. 0 is the beginning of the history. One beyond the newest event gets 410.
        schema: {$ref: '#/components/schemas/Count'}
      - $ref: '#/components/parameters/cluster'
      - name: index
        in: query
        description: Start at this command. 0 means now. `after` takes precedence.
        schema: {$ref: '#/components/schemas/Count'}
      - $ref: '#/components/parameters/children'
      - $ref: '#/components/parameters/action'
      - {name: stream, in: query, schema: {type: boolean}, description: 'Send every event, as JSON lines.'}
      - $ref: '#/components/parameters/bookmarks'
      - $ref: '#/components/parameters/caught_up'
      - name: timeout
        in: query
        description: Seconds after which the watch ends. By default, it does not.
        schema: {type: number, minimum: 0}
      - $ref: '#/components/parameters/Last-Event-ID'
    get:
      operationId: watch
      tags: [watches]
      summary: Wait for the next event at or below a key, or stream all of them
      description: |
        To miss no event, send `X-Etcd-Event` of each response as `after` of the next request.
        With `Accept: text/event-stream`, the response is a stream of server-sent events.
      responses:
        '200': {$ref: '#/components/responses/Watched'}
        '204': {$ref: '#/components/responses/NoEvent'}
        '410': {$ref: '#/components/responses/WatchGone'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: watchByPost
      tags: [watches]
      summary: The same as GET
      responses:
        '200': {$ref: '#/components/responses/Watched'}
        '204': {$ref: '#/components/responses/NoEvent'}
        '410': {$ref: '#/components/responses/WatchGone'}
        default: {$ref: '#/components/responses/Error'}

  /v1/commits:
    get:
      operationId: streamCommits
      tags: [watches]
      summary: Stream the result of every command, expiry and clock tick
      description: Only for `root`. The stream does not end by itself.
      parameters:
        - $ref: '#/components/parameters/bookmark'
        - $ref: '#/components/parameters/feedStart'
        - {name: prefix, in: query, schema: {type: string}, description: Limits the first state to the keys that begin with this.}
        - $ref: '#/components/parameters/timeout'
      responses:
        '200':
          description: JSON lines.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
            X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
            X-Accel-Buffering: {$ref: '#/components/headers/X-Accel-Buffering'}
          content:
            application/x-ndjson:
              schema: {$ref: '#/components/schemas/JsonLines'}
              x-itemSchema: {$ref: '#/components/schemas/CommitLine'}
        '410': {$ref: '#/components/responses/Gone'}
        default: {$ref: '#/components/responses/Error'}

  /v1/feed:
    get:
      operationId: streamFeed
      tags: [watches]
      summary: Stream a first state, and then each change with a bookmark
      description: Only for `root`. The stream does not end by itself.
      parameters:
        - $ref: '#/components/parameters/bookmark'
        - $ref: '#/components/parameters/feedStart'
        - {name: prefix, in: query, schema: {type: string}, description: Only the keys that begin with this.}
        - $ref: '#/components/parameters/timeout'
      responses:
        '200':
          description: JSON lines.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
            X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
            X-Accel-Buffering: {$ref: '#/components/headers/X-Accel-Buffering'}
          content:
            application/x-ndjson:
              schema: {$ref: '#/components/schemas/JsonLines'}
              x-itemSchema:
                anyOf:
                  - $ref: '#/components/schemas/FeedLine'
                  - $ref: '#/components/schemas/Entry'
                  - $ref: '#/components/schemas/Event'
        '410': {$ref: '#/components/responses/Gone'}
        default: {$ref: '#/components/responses/Error'}

  /v1/pulse:
    get:
      operationId: streamPulse
      tags: [watches]
      summary: Stream a summary of the changes
      description: Sends up to four lines a second, and at least one every 5 s. The stream does not end by itself.
      parameters:
        - $ref: '#/components/parameters/directory'
        - $ref: '#/components/parameters/exact'
        - $ref: '#/components/parameters/timeout'
      responses:
        '200':
          description: 'JSON lines, or server-sent events for `Accept: text/event-stream`.'
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
            X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
            X-Accel-Buffering: {$ref: '#/components/headers/X-Accel-Buffering'}
          content:
            application/x-ndjson:
              schema: {$ref: '#/components/schemas/JsonLines'}
              x-itemSchema:
                anyOf:
                  - $ref: '#/components/schemas/Pulse'
                  - $ref: '#/components/schemas/StreamError'
            text/event-stream: {schema: {$ref: '#/components/schemas/ServerSentEvents'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/history/{key}:
    get:
      operationId: getHistory
      tags: [history]
      summary: List the events of a key or a subtree
      parameters:
        - $ref: '#/components/parameters/key'
        - $ref: '#/components/parameters/exact'
        - $ref: '#/components/parameters/prefix'
        - {name: recursive, in: query, schema: {type: boolean}, description: Include the keys below it.}
        - name: from
          in: query
          description: The beginning of the span, which is included.
          schema: {$ref: '#/components/schemas/PointInTime'}
        - $ref: '#/components/parameters/to'
        - {name: by, in: query, schema: {$ref: '#/components/schemas/Name'}, description: Only changes by this user.}
        - name: pattern
          in: query
          description: Only keys that match one of these patterns. Implies `recursive`.
          schema: {$ref: '#/components/schemas/Patterns'}
        - {name: reverse, in: query, schema: {type: boolean}, description: Begin with the newest event.}
        - {name: detail, in: query, schema: {type: boolean}, description: Add `revision` and `manager`.}
        - {name: limit, in: query, schema: {type: integer, minimum: 1}, description: The maximum number of events.}
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/timeout'
      responses:
        '200':
          description: JSON lines. Only a mirror has gaps.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
            X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
            X-Etcd-Prefix: {$ref: '#/components/headers/X-Etcd-Prefix'}
            X-Etcd-Oldest: {schema: {type: integer}, description: 'Without `from`, the oldest command, if earlier ones are deleted.'}
          content:
            application/x-ndjson:
              schema: {$ref: '#/components/schemas/JsonLines'}
              x-itemSchema:
                anyOf:
                  - $ref: '#/components/schemas/Event'
                  - $ref: '#/components/schemas/Gap'
                  - $ref: '#/components/schemas/StreamError'
        '410': {$ref: '#/components/responses/Gone'}
        default: {$ref: '#/components/responses/Error'}

  /v1/diff/{key}:
    get:
      operationId: getDiff
      tags: [history]
      summary: Compare a subtree at two points in time
      parameters:
        - $ref: '#/components/parameters/key'
        - $ref: '#/components/parameters/exact'
        - $ref: '#/components/parameters/prefix'
        - name: from
          in: query
          required: true
          description: The earlier state.
          schema: {$ref: '#/components/schemas/PointInTime'}
        - $ref: '#/components/parameters/to'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/timeout'
      responses:
        '200':
          description: JSON lines, one for each key that differs.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
            X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
            X-Etcd-Prefix: {$ref: '#/components/headers/X-Etcd-Prefix'}
          content:
            application/x-ndjson:
              schema: {$ref: '#/components/schemas/JsonLines'}
              x-itemSchema: {$ref: '#/components/schemas/Difference'}
        '410': {$ref: '#/components/responses/Gone'}
        default: {$ref: '#/components/responses/Error'}

  /v1/timeline:
    get:
      operationId: getTimeline
      tags: [history]
      summary: Divide the history into parts with equally many commands
      parameters:
        - $ref: '#/components/parameters/directory'
        - $ref: '#/components/parameters/exact'
        - name: limit
          in: query
          description: The number of parts. More than 1,000 count as 1,000.
          schema: {type: integer, minimum: 1, default: 100}
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/timeout'
      responses:
        '200':
          description: JSON lines, one for the end of each part.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
            X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
          content:
            application/x-ndjson:
              schema: {$ref: '#/components/schemas/JsonLines'}
              x-itemSchema: {$ref: '#/components/schemas/TimelinePart'}
        default: {$ref: '#/components/responses/Error'}

  /v1/log:
    get:
      operationId: listLog
      tags: [history]
      summary: List the commands with their results
      description: Only for `root`. Refused commands and expiries are listed too. Without `before` or `after`, the newest come first.
      parameters:
        - {name: before, in: query, schema: {$ref: '#/components/schemas/LogPoint'}, description: 'The rows before this point, newest first.'}
        - {name: after, in: query, schema: {$ref: '#/components/schemas/LogPoint'}, description: 'The rows after this point, oldest first.'}
        - name: limit
          in: query
          description: The most rows. More than 1,000 count as 1,000.
          schema: {type: integer, minimum: 1, default: 100}
        - {name: prefix, in: query, schema: {type: string}, description: Only rows with a key that begins with this.}
        - {name: by, in: query, schema: {$ref: '#/components/schemas/Name'}, description: Only the commands of this user.}
        - {name: result, in: query, schema: {type: string, enum: [done, refused, expired]}, description: Only rows with this result.}
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/timeout'
      responses:
        '200':
          description: JSON lines. The last one says where to continue.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
            X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
            X-Etcd-Replay: {$ref: '#/components/headers/X-Etcd-Replay'}
          content:
            application/x-ndjson:
              schema: {$ref: '#/components/schemas/JsonLines'}
              x-itemSchema:
                anyOf:
                  - $ref: '#/components/schemas/LogRow'
                  - $ref: '#/components/schemas/LogEnd'
        default: {$ref: '#/components/responses/Error'}

  /v1/log/{point}:
    get:
      operationId: getProjections
      tags: [history]
      summary: Show the three projections after a point of the log
      description: Only on a served replay.
      parameters:
        - {name: point, in: path, required: true, schema: {$ref: '#/components/schemas/LogPoint'}, description: The point.}
      responses:
        '200':
          description: The row of the point, and a part of each projection.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
            X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
            X-Etcd-Replay: {$ref: '#/components/headers/X-Etcd-Replay'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Projections'}}
        '404': {$ref: '#/components/responses/NotFound'}
        default: {$ref: '#/components/responses/Error'}

  /v1/top/{key}:
    get:
      operationId: getTop
      tags: [history]
      summary: Find the top writers and the largest data
      description: Counts the keys that the user may read, except those of the system. The root stands for all keys.
      parameters:
        - $ref: '#/components/parameters/key'
        - $ref: '#/components/parameters/exact'
        - name: prefix
          in: query
          description: In place of a key, all keys that begin with these bytes.
          schema: {type: string, minLength: 1}
        - name: from
          in: query
          description: The state after which changes count. By default, five minutes ago.
          schema: {$ref: '#/components/schemas/PointInTime'}
        - $ref: '#/components/parameters/to'
        - name: limit
          in: query
          description: The rows of each table. More than 1,000 count as 1,000.
          schema: {type: integer, minimum: 1, default: 10}
        - name: sort
          in: query
          description: The order of the writers.
          schema: {type: string, enum: [changes, bytes], default: changes}
        - name: depth
          in: query
          description: Group keys by this many parts after the key. A part ends with `/` or `:`.
          schema: {type: integer, minimum: 1, maximum: 8}
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/timeout'
      responses:
        '200':
          description: The report.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
            X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
            X-Etcd-Prefix: {$ref: '#/components/headers/X-Etcd-Prefix'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Top'}}
        '410': {$ref: '#/components/responses/Gone'}
        default: {$ref: '#/components/responses/Error'}

  /v1/state:
    get:
      operationId: getState
      tags: [history]
      summary: Read the whole state, for `etcd snapshot`
      description: Only for `root`.
      parameters:
        - $ref: '#/components/parameters/at'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/timeout'
      responses:
        '200':
          description: JSON lines, a header and then the items of a checkpoint.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
            X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
          content:
            application/x-ndjson:
              schema: {$ref: '#/components/schemas/JsonLines'}
              x-itemSchema: {type: object, description: The format may change with any version.}
        '410': {$ref: '#/components/responses/Gone'}
        default: {$ref: '#/components/responses/Error'}

  /v1/decode:
    post:
      operationId: decodeValue
      tags: [history]
      summary: Show a value, or the difference between two, as lines of text
      description: Reads no keys. Its fields must be in the body, which may have 10 MiB.
      requestBody:
        required: true
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              description: Either `value`, or one or both of `from` and `to`.
              properties:
                value: {$ref: '#/components/schemas/Value'}
                from: {$ref: '#/components/schemas/Value'}
                to: {$ref: '#/components/schemas/Value'}
                show_secrets: {type: boolean, description: Do not mask secrets.}
      responses:
        '200':
          description: The lines.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Decoded'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/undo/{key}:
    post:
      operationId: undo
      tags: [undo]
      summary: Undo changes, or plan that
      description: |
        Select the changes with `at`, `from` or `lost`. Send the request with `dry_run` to get a plan.
        Then send it again with `plan` in place of `dry_run`. Without both, one request plans and applies.
      parameters:
        - $ref: '#/components/parameters/key'
        - $ref: '#/components/parameters/Idempotency-Key'
      requestBody:
        required: true
        content:
          application/x-www-form-urlencoded:
            schema:
              allOf:
                - $ref: '#/components/schemas/Selection'
                - type: object
                  properties:
                    skip: {type: array, items: {type: string}, description: Not the keys with these patterns or those below them.}
                    lost:
                      type: boolean
                      description: On a mirror, select what a restored etcd has lost. `at` may only be `rev:N`.
                    include:
                      type: string
                      description: Also change keys with these hazards, with commas between them.
                      examples: ['lease,orphan']
                    ttl:
                      type: string
                      description: Keys get the time that they had left, keep their old deadline, or get none.
                      enum: [rest, keep, drop]
                      default: rest
                    plan: {type: string, description: Make exactly the changes of this plan.}
                    within:
                      type: string
                      description: In a dry run, leave alone the keys that have changed since this plan.
      responses:
        '200': {$ref: '#/components/responses/UndoOutcome'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '410': {$ref: '#/components/responses/Gone'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}

  /v1/erase/{key}:
    post:
      operationId: erase
      tags: [erasing]
      summary: Erase the earlier values of a key, or of all keys with a prefix
      description: Only for `root`. Current values stay. A directory is refused; send its name and a slash as `prefix`.
      parameters:
        - $ref: '#/components/parameters/key'
      requestBody:
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              properties:
                exact: {type: string, description: 'In place of the path, a key as it is written.'}
                prefix: {type: string, description: 'In place of a key, all keys that begin with these bytes.'}
                before:
                  type: string
                  description: 'Only values replaced by this point in time.'
                  pattern: '^([0-9]+|rev:[0-9]+|[0-9]{4}-.+|-([0-9]+[smhdw])+)$'
                  examples: ['41', '-1h30m']
                dry_run: {type: boolean, description: Only count the values.}
                timeout: {$ref: '#/components/schemas/Timeout'}
      responses:
        '200':
          description: The erasure, or the counts of a dry run.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
            X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
            X-Etcd-Prefix: {$ref: '#/components/headers/X-Etcd-Prefix'}
          content:
            application/json:
              schema:
                oneOf:
                  - $ref: '#/components/schemas/Erasure'
                  - $ref: '#/components/schemas/Erasable'
        '409': {$ref: '#/components/responses/Conflict'}
        '410': {$ref: '#/components/responses/Gone'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}

  /v1/retention:
    parameters:
      - $ref: '#/components/parameters/timeout'
    get:
      operationId: listRetention
      tags: [erasing]
      summary: List the retention settings
      responses:
        '200':
          description: JSON lines, or one empty line if there are no settings.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
            X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
          content:
            application/x-ndjson:
              schema: {$ref: '#/components/schemas/JsonLines'}
              x-itemSchema: {$ref: '#/components/schemas/Retention'}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: setRetention
      tags: [erasing]
      summary: Erase the earlier values of a prefix automatically
      requestBody: {$ref: '#/components/requestBodies/Retention'}
      responses:
        '200': {$ref: '#/components/responses/RetentionChanged'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: setRetentionByPost
      tags: [erasing]
      summary: The same as PUT
      requestBody: {$ref: '#/components/requestBodies/Retention'}
      responses:
        '200': {$ref: '#/components/responses/RetentionChanged'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: removeRetention
      tags: [erasing]
      summary: Remove a retention setting
      parameters:
        - {name: prefix, in: query, required: true, schema: {type: string, minLength: 1}, description: Its prefix.}
      responses:
        '200': {$ref: '#/components/responses/RetentionChanged'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}

  /v1/quotas/{key}:
    parameters:
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/timeout'
    get:
      operationId: listQuotas
      tags: [quotas]
      summary: List the quotas at or below a key
      parameters:
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/min_index'
      responses:
        '200':
          description: JSON lines, or one empty line if there are no quotas.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
            X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
          content:
            application/x-ndjson:
              schema: {$ref: '#/components/schemas/JsonLines'}
              x-itemSchema: {$ref: '#/components/schemas/Quota'}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: setQuota
      tags: [quotas]
      summary: Limit the size of the keys and values of a subtree
      requestBody: {$ref: '#/components/requestBodies/Quota'}
      responses:
        '200': {$ref: '#/components/responses/SettingChanged'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: setQuotaByPost
      tags: [quotas]
      summary: The same as PUT
      requestBody: {$ref: '#/components/requestBodies/Quota'}
      responses:
        '200': {$ref: '#/components/responses/SettingChanged'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: removeQuota
      tags: [quotas]
      summary: Remove a quota
      responses:
        '200': {$ref: '#/components/responses/SettingChanged'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}

  /v1/auth:
    parameters:
      - $ref: '#/components/parameters/timeout'
    put:
      operationId: setAuthentication
      tags: [accounts]
      summary: Enable or disable authentication
      description: To enable it, the user `root` must have a password.
      requestBody: {$ref: '#/components/requestBodies/Authentication'}
      responses:
        '200': {$ref: '#/components/responses/SettingChanged'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: setAuthenticationByPost
      tags: [accounts]
      summary: The same as PUT
      requestBody: {$ref: '#/components/requestBodies/Authentication'}
      responses:
        '200': {$ref: '#/components/responses/SettingChanged'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}

  /v1/auth/whoami:
    get:
      operationId: whoami
      tags: [accounts]
      summary: Show the user of this request, and what it may do
      responses:
        '200':
          description: The account.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Account'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/auth/users/{user}:
    parameters:
      - $ref: '#/components/parameters/user'
      - $ref: '#/components/parameters/timeout'
    post:
      operationId: addUser
      tags: [accounts]
      summary: Add a user, with or without a password
      requestBody:
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              properties:
                password: {$ref: '#/components/schemas/Password'}
      responses:
        '200': {$ref: '#/components/responses/SettingChanged'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: setPassword
      tags: [accounts]
      summary: Change the password of a user
      requestBody:
        required: true
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              required: [password]
              properties:
                password: {$ref: '#/components/schemas/Password'}
      responses:
        '200': {$ref: '#/components/responses/SettingChanged'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: removeUser
      tags: [accounts]
      summary: Remove a user
      responses:
        '200': {$ref: '#/components/responses/SettingChanged'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}

  /v1/auth/users/{user}/roles/{role}:
    parameters:
      - $ref: '#/components/parameters/user'
      - $ref: '#/components/parameters/role'
      - $ref: '#/components/parameters/timeout'
    put:
      operationId: grantRole
      tags: [accounts]
      summary: Grant a role to a user
      responses:
        '200': {$ref: '#/components/responses/SettingChanged'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: grantRoleByPost
      tags: [accounts]
      summary: The same as PUT
      responses:
        '200': {$ref: '#/components/responses/SettingChanged'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: revokeRole
      tags: [accounts]
      summary: Revoke a role
      responses:
        '200': {$ref: '#/components/responses/SettingChanged'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}

  /v1/auth/roles/{role}:
    parameters:
      - $ref: '#/components/parameters/role'
      - $ref: '#/components/parameters/timeout'
    put:
      operationId: addRole
      tags: [accounts]
      summary: Add a role
      responses:
        '200': {$ref: '#/components/responses/SettingChanged'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: addRoleByPost
      tags: [accounts]
      summary: The same as PUT
      responses:
        '200': {$ref: '#/components/responses/SettingChanged'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: removeRole
      tags: [accounts]
      summary: Remove a role
      responses:
        '200': {$ref: '#/components/responses/SettingChanged'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}

  /v1/auth/roles/{role}/grants:
    parameters:
      - $ref: '#/components/parameters/role'
      - $ref: '#/components/parameters/timeout'
    put:
      operationId: grantPermission
      tags: [accounts]
      summary: Grant a role access to keys
      requestBody: {$ref: '#/components/requestBodies/Grant'}
      responses:
        '200': {$ref: '#/components/responses/SettingChanged'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: grantPermissionByPost
      tags: [accounts]
      summary: The same as PUT
      requestBody: {$ref: '#/components/requestBodies/Grant'}
      responses:
        '200': {$ref: '#/components/responses/SettingChanged'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: revokePermission
      tags: [accounts]
      summary: Revoke the access of a role to keys
      description: Takes one of `key`, `exact`, `range` and `all`.
      parameters:
        - {name: key, in: query, schema: {type: string}, description: This key and those below it.}
        - {name: exact, in: query, schema: {type: string}, description: The same for a key as it is written.}
        - {name: range, in: query, schema: {type: string}, description: 'The keys of the range `START,END`.'}
        - {name: all, in: query, schema: {type: boolean}, description: All keys.}
      responses:
        '200': {$ref: '#/components/responses/SettingChanged'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}

  /v1/auth/tokens:
    post:
      operationId: addToken
      tags: [accounts]
      summary: Create a token for a user, or a join token
      requestBody:
        required: true
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              description: Either `user` or `newcomer`.
              properties:
                user: {$ref: '#/components/schemas/Name'}
                newcomer: {type: boolean, description: Create a token with which a machine joins.}
                ttl: {$ref: '#/components/schemas/Ttl'}
                timeout: {$ref: '#/components/schemas/Timeout'}
      responses:
        '200':
          description: The token, which cannot be read again.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
            X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Token'}}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}

  /v1/auth/tokens/{id}:
    delete:
      operationId: removeToken
      tags: [accounts]
      summary: Remove a token
      parameters:
        - {name: id, in: path, required: true, schema: {type: string}, description: The last part of its `key`.}
        - $ref: '#/components/parameters/timeout'
      responses:
        '200': {$ref: '#/components/responses/SettingChanged'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}

  /v1/machines:
    get:
      operationId: listMachines
      tags: [cluster]
      summary: List the machines
      parameters:
        - {name: detail, in: query, schema: {type: boolean}, description: Respond with JSON.}
        - {name: verbose, in: query, schema: {type: boolean}, description: 'With `detail`, add each `status`.'}
        - $ref: '#/components/parameters/timeout'
      responses:
        '200':
          description: The machines.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
          content:
            text/plain: {schema: {type: string, description: 'The client URLs, with a comma and a space between them.'}}
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Machine'}}}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: addMachine
      tags: [cluster]
      summary: Add a machine before it starts
      requestBody:
        required: true
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              required: [peerUrl]
              properties:
                peerUrl: {type: string, description: 'Its peer address as `HOST:PORT`, with or without a scheme.'}
                role: {type: string, enum: [voter, learner, replica], default: voter}
                timeout: {$ref: '#/components/schemas/Timeout'}
      responses:
        '200':
          description: The machine, which is named by its id until it starts.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Machine'}}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}

  /v1/machines/{name}:
    parameters:
      - $ref: '#/components/parameters/machine'
      - $ref: '#/components/parameters/timeout'
    delete:
      operationId: removeMachine
      tags: [cluster]
      summary: Remove a machine from the cluster
      responses:
        '204': {$ref: '#/components/responses/Done'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}

  /v1/machines/{name}/lead:
    parameters:
      - $ref: '#/components/parameters/machine'
      - $ref: '#/components/parameters/timeout'
    post:
      operationId: moveLeader
      tags: [cluster]
      summary: Make a machine the leader
      responses:
        '204': {$ref: '#/components/responses/Done'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}

  /v1/machines/{name}/promote:
    parameters:
      - $ref: '#/components/parameters/machine'
      - $ref: '#/components/parameters/timeout'
    post:
      operationId: promoteMachine
      tags: [cluster]
      summary: Give a learner or a replica a vote
      responses:
        '204': {$ref: '#/components/responses/Done'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/Conflict'}
        '504': {$ref: '#/components/responses/OutcomeUnknown'}
        '507': {$ref: '#/components/responses/NoSpace'}
        default: {$ref: '#/components/responses/Error'}

  /v1/leader:
    get:
      operationId: getLeader
      tags: [cluster]
      summary: Show the peer URL of the leader
      responses:
        '200': {$ref: '#/components/responses/Text'}
        default: {$ref: '#/components/responses/Error'}

  /leader:
    get:
      operationId: getLeaderUnversioned
      tags: [cluster]
      summary: The same as `/v1/leader`
      responses:
        '200': {$ref: '#/components/responses/Text'}
        default: {$ref: '#/components/responses/Error'}

  /version:
    get:
      operationId: getVersion
      tags: [cluster]
      summary: Show the version of this machine
      description: The text is like `etcd 0.10.0`. The port for clients of etcd v3 responds with the JSON of etcd.
      security: []
      responses:
        '200': {$ref: '#/components/responses/Text'}
        default: {$ref: '#/components/responses/Error'}

  /v1/openapi.yaml:
    get:
      operationId: getDescription
      tags: [cluster]
      summary: Get this file
      security: []
      responses:
        '200':
          description: The description of the API that this machine serves.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
          content:
            application/yaml: {}
        default: {$ref: '#/components/responses/Error'}

  /v1/mirror:
    get:
      operationId: getMirror
      tags: [cluster]
      summary: Show the state of a mirror
      parameters:
        - $ref: '#/components/parameters/timeout'
      responses:
        '200':
          description: The state.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Mirror'}}
        '404': {$ref: '#/components/responses/NotFound', description: The cluster is not a mirror.}
        default: {$ref: '#/components/responses/Error'}

  /v1/mirror/verify:
    post:
      operationId: verifyMirror
      tags: [cluster]
      summary: Compare all keys of a mirror with its etcd
      description: Only for `root`. The default timeout is six hours.
      parameters:
        - $ref: '#/components/parameters/timeout'
      responses:
        '200':
          description: The comparison.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Comparison'}}
        '404': {$ref: '#/components/responses/NotFound', description: The cluster is not a mirror.}
        '409':
          $ref: '#/components/responses/Conflict'
          description: The mirror has diverged, or this machine has no `--mirror`.
        default: {$ref: '#/components/responses/Error'}

  /health:
    get:
      operationId: getHealth
      tags: [monitoring]
      summary: Check that the machine serves reads and writes
      security: []
      parameters:
        - name: serializable
          in: query
          description: Need no majority. Any value but `true` counts as false.
          schema: {type: boolean}
        - name: exclude
          in: query
          description: '`NOSPACE` ignores a full disk and the data limit.'
          schema: {type: string}
        - $ref: '#/components/parameters/probeTimeout'
      responses:
        '200':
          description: It does.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Health'}}
        default:
          description: 503 if it does not. All errors of this path are JSON.
          headers:
            X-Etcd-Error: {$ref: '#/components/headers/X-Etcd-Error'}
            X-Etcd-Hint: {$ref: '#/components/headers/X-Etcd-Hint'}
            X-Etcd-Condition: {$ref: '#/components/headers/X-Etcd-Condition'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            Retry-After: {$ref: '#/components/headers/Retry-After'}
            Allow: {$ref: '#/components/headers/Allow'}
            WWW-Authenticate: {$ref: '#/components/headers/WWW-Authenticate'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Health'}}

  /readyz:
    get:
      operationId: checkReadiness
      tags: [monitoring]
      summary: Run all checks of readiness
      description: If one fails, the status is 503, with a line for each check. Unknown fields are refused.
      security: []
      parameters:
        - $ref: '#/components/parameters/skippedChecks'
        - $ref: '#/components/parameters/listChecks'
        - $ref: '#/components/parameters/probeTimeout'
      responses:
        '200': {$ref: '#/components/responses/Text'}
        default: {$ref: '#/components/responses/Error'}

  /readyz/{check}:
    parameters:
      - name: check
        in: path
        required: true
        description: '`data_corruption` is the name that etcd has for `archive_intact`.'
        schema:
          type: string
          enum: [serializable_read, linearizable_read, non_learner, disk_room, disk_writes, archive_intact,
                 data_corruption, events_stored]
    get:
      operationId: runCheck
      tags: [monitoring]
      summary: Run one check of readiness
      description: '`exclude` has no effect here.'
      security: []
      parameters:
        - $ref: '#/components/parameters/skippedChecks'
        - $ref: '#/components/parameters/listChecks'
        - $ref: '#/components/parameters/probeTimeout'
      responses:
        '200': {$ref: '#/components/responses/Text'}
        '404': {$ref: '#/components/responses/NotFound'}
        default: {$ref: '#/components/responses/Error'}

  /livez:
    get:
      operationId: checkLiveness
      tags: [monitoring]
      summary: Check that the process responds
      security: []
      responses:
        '200': {$ref: '#/components/responses/Text'}
        default: {$ref: '#/components/responses/Error'}

  /livez/serializable_read:
    get:
      operationId: checkLivenessByName
      tags: [monitoring]
      summary: The same as `/livez`
      security: []
      responses:
        '200': {$ref: '#/components/responses/Text'}
        default: {$ref: '#/components/responses/Error'}

  /metrics:
    get:
      operationId: getMetrics
      tags: [monitoring]
      summary: Get the metrics, in the text format of Prometheus
      responses:
        '200': {$ref: '#/components/responses/Text'}
        default: {$ref: '#/components/responses/Error'}

  /v1/backup:
    post:
      operationId: backUp
      tags: [admin socket]
      summary: Back up the log of this machine (admin socket only)
      description: Copies as much as the timeout allows. Repeat the request until `all` is true.
      requestBody:
        required: true
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              required: [to]
              properties:
                to: {type: string, description: 'A directory, or an `s3://` URL.'}
                recipient: {type: string, description: Encrypt for this public key of age.}
                stale: {type: boolean, description: 'Copy what this machine has, even without a majority. It may lack acknowledged writes.'}
                timeout: {$ref: '#/components/schemas/Timeout'}
      responses:
        '200':
          description: How far the backup reaches.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Backup'}}
        default: {$ref: '#/components/responses/Error'}

  /v1/damage:
    get:
      operationId: getDamage
      tags: [admin socket]
      summary: Show the history that would go with a damaged file (admin socket only)
      responses:
        '200':
          description: The file, and the end of that history.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Damage'}}
        '409': {$ref: '#/components/responses/Conflict', description: 'There is no damage, or it cannot be deleted.'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: dropDamagedHistory
      tags: [admin socket]
      summary: Delete that history (admin socket only)
      requestBody:
        required: true
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              required: [to]
              properties:
                to: {type: integer, format: int64, minimum: 0, description: 'Its `lastIndex`, as a confirmation.'}
                timeout: {$ref: '#/components/schemas/Timeout'}
      responses:
        '204': {$ref: '#/components/responses/Done'}
        '409': {$ref: '#/components/responses/Conflict'}
        default: {$ref: '#/components/responses/Error'}

  /v1/auth/authority:
    post:
      operationId: rotateAuthority
      tags: [admin socket]
      summary: Rotate the certificate authority between machines (admin socket only)
      parameters:
        - {name: timeout, in: query, schema: {type: number}, description: Has no effect.}
      responses:
        '200':
          description: The names of the machines.
          headers:
            X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
            X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
            X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
            X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
            X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
            X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
          content:
            application/json: {schema: {type: array, items: {type: string}}}
        '409': {$ref: '#/components/responses/Conflict'}
        default: {$ref: '#/components/responses/Error'}

  /debug:
    get:
      operationId: getDebugState
      tags: [admin socket]
      summary: Show the internal state, for bug reports (admin socket only)
      responses:
        '200': {$ref: '#/components/responses/Text'}
        default: {$ref: '#/components/responses/Error'}

components:
  securitySchemes:
    password: {type: http, scheme: basic, description: Credentials are needed once authentication is enabled.}
    token: {type: http, scheme: bearer}
    certificate: {type: mutualTLS, description: The common name of the certificate is the user.}

  parameters:
    bookmark:
      name: after
      in: query
      description: Resume after this bookmark, which is `INDEX-EVENT-TIME-DIGEST` of a commit. The time is in nanoseconds since 1970.
      schema: {type: string}
    feedStart:
      name: start
      in: query
      description: Without a bookmark, begin with the keys of the state at `oldest`, `now`, or a point in time. The default is `beginning`, without a state.
      schema: {type: string}
    key:
      name: key
      in: path
      required: true
      description: A key or directory, of up to 4096 bytes and 128 parts. It is normalized, so `a//b/../c` is `/a/c`.
      schema: {type: string, examples: [app/port]}
    user: {name: user, in: path, required: true, schema: {$ref: '#/components/schemas/Name'}}
    role: {name: role, in: path, required: true, schema: {$ref: '#/components/schemas/Name'}}
    machine: {name: name, in: path, required: true, schema: {type: string}, description: The name of the machine.}
    exact:
      name: exact
      in: query
      description: |
        A key as it is written, for those of etcd v3 that no path names, like `service/web`. The path must be the root.
        In a read, the empty text stands for all keys.
      schema: {type: string}
    exactKey:
      name: exact
      in: query
      required: true
      description: A key as it is written, like `service/web`.
      schema: {type: string, minLength: 1}
    prefix:
      name: prefix
      in: query
      description: All keys that begin with these bytes. It is ignored beside a key, `exact` or `children`.
      schema: {type: string}
    directory: {name: prefix, in: query, schema: {type: string, default: /}, description: Only this subtree.}
    children: {name: children, in: query, schema: {type: boolean}, description: Only the direct children.}
    raw: {name: raw, in: query, schema: {type: boolean}, description: 'The body is the value, byte for byte.'}
    ttl: {name: ttl, in: query, schema: {$ref: '#/components/schemas/Ttl'}}
    prevValue: {name: prevValue, in: query, schema: {$ref: '#/components/schemas/PrevValue'}}
    prevExist: {name: prevExist, in: query, schema: {$ref: '#/components/schemas/PrevExist'}}
    rawPrevValue: {name: raw, in: query, schema: {type: boolean}, description: Allow an empty or binary `prevValue`.}
    deleteDirectory: {name: dir, in: query, schema: {type: boolean}, description: Delete an empty directory.}
    deleteSubtree:
      name: recursive
      in: query
      description: Delete a directory and everything below it, atomically. Not for the root.
      schema: {type: boolean}
    match:
      name: match
      in: query
      description: In a subtree, only keys whose path or value contains this text.
      schema: {type: string}
    ignore_case: {name: ignore_case, in: query, schema: {type: boolean}, description: Ignore case in `match`.}
    leases:
      name: leases
      in: query
      description: In a subtree, show the `expiration` of keys that have a lease.
      schema: {type: boolean}
    limit:
      name: limit
      in: query
      description: The entries of a page. Each page but the last has `X-Etcd-Next`.
      schema: {type: integer, minimum: 1}
    start:
      name: start
      in: query
      description: >-
        The `X-Etcd-Next` of the page before, which keeps the state of the first page. Or the first entry, relative to
        the directory.
      schema: {type: string}
    at: {name: at, in: query, schema: {$ref: '#/components/schemas/PointInTime'}, description: Read an earlier state.}
    to:
      name: to
      in: query
      description: The end of the span, which is included. By default, now.
      schema: {$ref: '#/components/schemas/PointInTime'}
    stale:
      name: stale
      in: query
      description: Read what this machine has, even without a majority. By default, reads are linearizable.
      schema: {type: boolean}
    min_index:
      name: min_index
      in: query
      description: Read what this machine has, once it has applied this command.
      schema: {$ref: '#/components/schemas/Count'}
    action:
      name: action
      in: query
      description: Only these kinds of events, with commas between them. By default, all but `refresh`.
      # Not an array: openapi-python-client would repeat the field, and a read uses only the first.
      schema:
        type: string
        pattern: '^(set|delete|expire|refresh)(,(set|delete|expire|refresh))*$'
        examples: ['set,delete']
    bookmarks:
      name: bookmarks
      in: query
      description: In a stream, send a bookmark after 15 s of silence and at the end.
      schema: {type: boolean}
    cluster:
      name: cluster
      in: query
      description: The `X-Etcd-Cluster-Id` that came with the position. A machine of another cluster responds with 410.
      schema: {type: string}
    caught_up:
      name: caught_up
      in: query
      description: In a stream, send one line `CAUGHT_UP` where the past ends.
      schema: {type: boolean}
    timeout: {name: timeout, in: query, schema: {$ref: '#/components/schemas/Timeout'}}
    probeTimeout:
      name: timeout
      in: query
      description: Seconds to wait. More than 5 count as 5.
      schema: {type: number, minimum: 0, default: 0.9}
    skippedChecks: {name: exclude, in: query, schema: {type: string}, description: 'Checks to skip, with commas between them.'}
    listChecks: {name: verbose, in: query, schema: {type: boolean}, description: List the checks.}
    Idempotency-Key:
      name: Idempotency-Key
      in: header
      description: Makes the write take effect only once. A retry gets the first response, for up to ten minutes.
      schema: {type: string, pattern: '^[!-~]{1,64}$'}
    If-Match:
      name: If-Match
      in: header
      description: Requires that the key exists.
      schema: {type: string, enum: ['*']}
    If-None-Match:
      name: If-None-Match
      in: header
      description: Requires that the key does not exist.
      schema: {type: string, enum: ['*']}
    Last-Event-ID:
      name: Last-Event-ID
      in: header
      description: Takes the place of `after`. A browser sends it when it resumes server-sent events.
      schema: {$ref: '#/components/schemas/Count'}

  requestBodies:
    Set:
      required: true
      content:
        application/x-www-form-urlencoded:
          schema:
            type: object
            properties:
              value:
                type: string
                minLength: 1
                description: Required except in a refresh. Write a binary value as `data:;base64,` and its Base64.
              ttl: {$ref: '#/components/schemas/Ttl'}
              prevValue: {$ref: '#/components/schemas/PrevValue'}
              prevExist: {$ref: '#/components/schemas/PrevExist'}
              refresh: {type: boolean, description: Only give the key a new `ttl`. This makes no event.}
        application/octet-stream: {schema: {type: string, format: binary, description: 'The value, with `raw`.'}}
    TestAndSet:
      required: true
      content:
        application/x-www-form-urlencoded:
          schema:
            type: object
            required: [value, prevValue]
            properties:
              value: {type: string, minLength: 1, description: 'Write a binary value as `data:;base64,` and its Base64.'}
              prevValue: {$ref: '#/components/schemas/PrevValue'}
              ttl: {$ref: '#/components/schemas/Ttl'}
        application/octet-stream: {schema: {type: string, format: binary, description: 'The value, with `raw`.'}}
    Retention:
      required: true
      content:
        application/x-www-form-urlencoded:
          schema:
            type: object
            required: [prefix, seconds]
            properties:
              prefix: {type: string, minLength: 1, description: All keys that begin with these bytes.}
              seconds: {type: integer, format: int64, minimum: 0, description: How long a replaced value is kept.}
    Quota:
      required: true
      content:
        application/x-www-form-urlencoded:
          schema:
            type: object
            required: [bytes]
            properties:
              bytes: {type: string, description: 'A size, with or without a unit.', examples: [100MiB]}
    Authentication:
      required: true
      content:
        application/x-www-form-urlencoded:
          schema:
            type: object
            required: [enabled]
            properties:
              enabled: {type: boolean}
    Grant:
      required: true
      content:
        application/x-www-form-urlencoded:
          schema:
            type: object
            description: Takes one of `key`, `exact`, `range` and `all`.
            required: [right]
            properties:
              right: {type: string, enum: [read, write, readwrite]}
              key: {type: string, description: This key and those below it.}
              exact: {type: string, description: The same for a key as it is written.}
              range: {type: string, description: 'The keys of the range `START,END`.'}
              all: {type: boolean, description: All keys.}

  headers:
    X-Etcd-Index:
      description: |
        The last command of the state that is shown. Every response has this header and the next four, except while
        the machine starts, and if the HTTP message is refused.
      schema: {$ref: '#/components/schemas/Count'}
    X-Etcd-Time: {schema: {$ref: '#/components/schemas/Time'}, description: The logged time of that state.}
    X-Etcd-Replay: {schema: {type: boolean}, description: The machine is a served replay. Each of its responses has this header.}
    X-Etcd-Cluster-Id: {schema: {type: string}, description: The cluster in which indexes and event numbers are valid.}
    X-Raft-Index: {schema: {$ref: '#/components/schemas/Count'}, description: The last Raft entry of that state.}
    X-Raft-Term: {schema: {$ref: '#/components/schemas/Count'}, description: The term of that entry.}
    X-Etcd-Event:
      description: |
        The `after` for a following watch, which then gets every later change. Every response about keys has it, if a
        state has decided that response: a get, a listing, a history, a long poll and a write, and also a 304, a 404, a
        412 and a refused write. In a stream, it is the event after which the changes begin.
        A watch that still waits for its `index` lacks it, and so does the response to an invalid request.
      schema: {$ref: '#/components/schemas/Count'}
    X-Etcd-Next: {schema: {type: string}, description: The `start` of the next page. It is already percent-encoded.}
    X-Etcd-Prefix: {schema: {type: boolean}, description: Confirms that `prefix` has selected the keys.}
    X-Etcd-Ignored: {schema: {type: string}, description: Up to 16 fields that a read has ignored.}
    X-Etcd-Replayed: {schema: {type: boolean}, description: This is the response to an earlier `Idempotency-Key`.}
    X-Etcd-Error:
      description: The code of the error. Codes never change; treat an unknown one like its status.
      required: true
      schema: {type: string, examples: [key-not-found]}
    X-Etcd-Hint: {schema: {type: string}, description: 'A sentence on what to do next, for people.'}
    X-Etcd-Condition: {schema: {type: string}, description: The condition for which `/health` fails.}
    X-Etcd-Gap: {schema: {$ref: '#/components/schemas/GapCause'}, description: The cause of a gap that a read meets.}
    X-Accel-Buffering: {schema: {type: string, enum: ['no']}, description: 'Sent with a stream, so that a proxy does not buffer it.'}
    Retry-After: {schema: {type: integer}, description: 'Seconds to wait, with 429 and most of 503.'}
    Allow: {schema: {type: string}, description: 'The methods of the path, with 405.'}
    WWW-Authenticate: {schema: {type: string}, description: 'The schemes, with 401.'}

  responses:
    Changed:
      description: The change.
      headers:
        X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
        X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
        X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
        X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
        X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
        X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
        X-Etcd-Replayed: {$ref: '#/components/headers/X-Etcd-Replayed'}
      content:
        application/json: {schema: {$ref: '#/components/schemas/Change'}}
    UndoOutcome:
      description: |
        The result. A dry run responds with JSON lines: the `Plan`, the changes, and then the conflicts.
      headers:
        X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
        X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
        X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
        X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
        X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
        X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
        X-Etcd-Replayed: {$ref: '#/components/headers/X-Etcd-Replayed'}
        X-Etcd-Hazards: {schema: {type: string}, description: 'The changed keys with each hazard: `lease=2,orphan=1`.'}
        X-Etcd-Steps: {schema: {type: string}, description: 'What to do first outside the store, for people.'}
      content:
        application/json: {schema: {$ref: '#/components/schemas/UndoResult'}}
        application/x-ndjson:
          schema: {$ref: '#/components/schemas/JsonLines'}
          x-itemSchema:
            anyOf:
              - $ref: '#/components/schemas/Plan'
              - $ref: '#/components/schemas/Conflict'
              - $ref: '#/components/schemas/Difference'
    Watched:
      description: One event, or a stream.
      headers:
        X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
        X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
        X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
        X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
        X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
        X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
        X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
        X-Etcd-Prefix: {$ref: '#/components/headers/X-Etcd-Prefix'}
        X-Accel-Buffering: {$ref: '#/components/headers/X-Accel-Buffering'}
      content:
        application/json: {schema: {$ref: '#/components/schemas/Change'}}
        application/x-ndjson:
          schema: {$ref: '#/components/schemas/JsonLines'}
          x-itemSchema:
            anyOf:
              - $ref: '#/components/schemas/Event'
              - $ref: '#/components/schemas/Bookmark'
              - $ref: '#/components/schemas/CaughtUp'
              - $ref: '#/components/schemas/StreamError'
        text/event-stream: {schema: {$ref: '#/components/schemas/ServerSentEvents'}}
    NoEvent:
      description: Nothing has happened within the timeout, or the machine stops.
      headers:
        X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
        X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
        X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
        X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
        X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
        X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
        X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
        X-Etcd-Prefix: {$ref: '#/components/headers/X-Etcd-Prefix'}
    RetentionChanged:
      description: The setting.
      headers:
        X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
        X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
        X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
        X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
        X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
        X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
      content:
        application/json: {schema: {$ref: '#/components/schemas/Retention'}}
    Done:
      description: The change is made.
      headers:
        X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
        X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
        X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
        X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
        X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
    SettingChanged:
      description: The change of the key below `/_etcd` that stores the setting.
      headers:
        X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
        X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
        X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
        X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
        X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
        X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
        X-Etcd-Replayed: {$ref: '#/components/headers/X-Etcd-Replayed'}
      content:
        application/json: {schema: {$ref: '#/components/schemas/Change'}}
    Text:
      description: Plain text.
      headers:
        X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
        X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
        X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
        X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
        X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
        X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
      content:
        text/plain: {schema: {type: string}}
    Error:
      description: |
        An error, as text for people. Any request can get these:

        * 400: the request is invalid, or the keys do not allow it
        * 401: credentials are missing or wrong
        * 403: the user, the origin or the host is not permitted, or the keys are read-only
        * 405: the path does not have this method
        * 408: the request arrived too slowly
        * 413: the body exceeds 1 MiB
        * 415: the body is not a form
        * 429: too many requests, or too many wrong passwords
        * 431: the request line and the headers exceed 16 KiB or 100 fields
        * 500: the machine cannot use its files
        * 503: the machine or the cluster cannot serve the request now
      headers:
        X-Etcd-Error: {$ref: '#/components/headers/X-Etcd-Error'}
        X-Etcd-Hint: {$ref: '#/components/headers/X-Etcd-Hint'}
        X-Etcd-Condition: {$ref: '#/components/headers/X-Etcd-Condition'}
        X-Etcd-Gap: {$ref: '#/components/headers/X-Etcd-Gap'}
        X-Etcd-Replayed: {$ref: '#/components/headers/X-Etcd-Replayed'}
        X-Etcd-Prefix: {$ref: '#/components/headers/X-Etcd-Prefix'}
        X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
        X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
        X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
        X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
        X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
        X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
        X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
        Retry-After: {$ref: '#/components/headers/Retry-After'}
        Allow: {$ref: '#/components/headers/Allow'}
        WWW-Authenticate: {$ref: '#/components/headers/WWW-Authenticate'}
      content:
        text/plain: {schema: {type: string}}
    NotFound:
      description: The key, name or path does not exist. `X-Etcd-Error` says which.
      headers:
        X-Etcd-Error: {$ref: '#/components/headers/X-Etcd-Error'}
        X-Etcd-Hint: {$ref: '#/components/headers/X-Etcd-Hint'}
        X-Etcd-Condition: {$ref: '#/components/headers/X-Etcd-Condition'}
        X-Etcd-Gap: {$ref: '#/components/headers/X-Etcd-Gap'}
        X-Etcd-Replayed: {$ref: '#/components/headers/X-Etcd-Replayed'}
        X-Etcd-Prefix: {$ref: '#/components/headers/X-Etcd-Prefix'}
        X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
        X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
        X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
        X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
        X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
        X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
        X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
      content:
        text/plain: {schema: {type: string}}
    Conflict:
      description: The state of the keys or the cluster prevents the change, or a plan is outdated.
      headers:
        X-Etcd-Error: {$ref: '#/components/headers/X-Etcd-Error'}
        X-Etcd-Hint: {$ref: '#/components/headers/X-Etcd-Hint'}
        X-Etcd-Condition: {$ref: '#/components/headers/X-Etcd-Condition'}
        X-Etcd-Gap: {$ref: '#/components/headers/X-Etcd-Gap'}
        X-Etcd-Replayed: {$ref: '#/components/headers/X-Etcd-Replayed'}
        X-Etcd-Prefix: {$ref: '#/components/headers/X-Etcd-Prefix'}
        X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
        X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
        X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
        X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
        X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
        X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
        X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
      content:
        text/plain: {schema: {type: string}}
    Gone:
      description: That history is no longer kept, is erased, or is in a gap of a mirror.
      headers:
        X-Etcd-Error: {$ref: '#/components/headers/X-Etcd-Error'}
        X-Etcd-Hint: {$ref: '#/components/headers/X-Etcd-Hint'}
        X-Etcd-Condition: {$ref: '#/components/headers/X-Etcd-Condition'}
        X-Etcd-Gap: {$ref: '#/components/headers/X-Etcd-Gap'}
        X-Etcd-Replayed: {$ref: '#/components/headers/X-Etcd-Replayed'}
        X-Etcd-Prefix: {$ref: '#/components/headers/X-Etcd-Prefix'}
        X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
        X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
        X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
        X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
        X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
        X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
        X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
      content:
        text/plain: {schema: {type: string}}
    PreconditionFailed:
      description: '`If-Match` or `If-None-Match` does not hold.'
      headers:
        X-Etcd-Error: {$ref: '#/components/headers/X-Etcd-Error'}
        X-Etcd-Hint: {$ref: '#/components/headers/X-Etcd-Hint'}
        X-Etcd-Condition: {$ref: '#/components/headers/X-Etcd-Condition'}
        X-Etcd-Gap: {$ref: '#/components/headers/X-Etcd-Gap'}
        X-Etcd-Replayed: {$ref: '#/components/headers/X-Etcd-Replayed'}
        X-Etcd-Prefix: {$ref: '#/components/headers/X-Etcd-Prefix'}
        X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
        X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
        X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
        X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
        X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
        X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
        X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
      content:
        text/plain: {schema: {type: string}}
    OutcomeUnknown:
      description: The write may or may not have happened.
      headers:
        X-Etcd-Error: {$ref: '#/components/headers/X-Etcd-Error'}
        X-Etcd-Hint: {$ref: '#/components/headers/X-Etcd-Hint'}
        X-Etcd-Condition: {$ref: '#/components/headers/X-Etcd-Condition'}
        X-Etcd-Gap: {$ref: '#/components/headers/X-Etcd-Gap'}
        X-Etcd-Replayed: {$ref: '#/components/headers/X-Etcd-Replayed'}
        X-Etcd-Prefix: {$ref: '#/components/headers/X-Etcd-Prefix'}
        X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
        X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
        X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
        X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
        X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
        X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
        X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
      content:
        text/plain: {schema: {type: string}}
    WatchGone:
      description: |
        The watch cannot start there: that history is no longer kept, `after` is beyond the newest event, or `cluster`
        names another cluster. Read the keys again, and watch from that response.
      headers:
        X-Etcd-Error: {$ref: '#/components/headers/X-Etcd-Error'}
        X-Etcd-Hint: {$ref: '#/components/headers/X-Etcd-Hint'}
        X-Etcd-Condition: {$ref: '#/components/headers/X-Etcd-Condition'}
        X-Etcd-Gap: {$ref: '#/components/headers/X-Etcd-Gap'}
        X-Etcd-Replayed: {$ref: '#/components/headers/X-Etcd-Replayed'}
        X-Etcd-Prefix: {$ref: '#/components/headers/X-Etcd-Prefix'}
        X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
        X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
        X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
        X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
        X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
        X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
        X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
      content:
        text/plain: {schema: {type: string}}
    NoSpace:
      description: The disk of the leader is nearly full, the data limit is reached, or a quota would be exceeded.
      headers:
        X-Etcd-Error: {$ref: '#/components/headers/X-Etcd-Error'}
        X-Etcd-Hint: {$ref: '#/components/headers/X-Etcd-Hint'}
        X-Etcd-Condition: {$ref: '#/components/headers/X-Etcd-Condition'}
        X-Etcd-Gap: {$ref: '#/components/headers/X-Etcd-Gap'}
        X-Etcd-Replayed: {$ref: '#/components/headers/X-Etcd-Replayed'}
        X-Etcd-Prefix: {$ref: '#/components/headers/X-Etcd-Prefix'}
        X-Etcd-Ignored: {$ref: '#/components/headers/X-Etcd-Ignored'}
        X-Etcd-Event: {$ref: '#/components/headers/X-Etcd-Event'}
        X-Etcd-Index: {$ref: '#/components/headers/X-Etcd-Index'}
        X-Etcd-Time: {$ref: '#/components/headers/X-Etcd-Time'}
        X-Etcd-Cluster-Id: {$ref: '#/components/headers/X-Etcd-Cluster-Id'}
        X-Raft-Index: {$ref: '#/components/headers/X-Raft-Index'}
        X-Raft-Term: {$ref: '#/components/headers/X-Raft-Term'}
      content:
        text/plain: {schema: {type: string}}

  schemas:
    Count: {type: integer, format: int64, minimum: 0}
    Time: {type: string, format: date-time}
    Key:
      type: string
      description: A byte that is not UTF-8 is written as U+241B and two hexadecimal digits in upper case.
    Value:
      type: string
      description: A value that is not UTF-8, or begins with `data:;base64,`, is written as such a data URL.
    Name: {type: string, minLength: 1, description: The name of a user or a role. It has no control character.}
    Password: {type: string, format: password, minLength: 1, description: 'At most 1024 bytes, and only in the body.'}
    Ttl: {type: integer, minimum: 1, description: Seconds after which it expires.}
    Timeout: {type: number, minimum: 0, description: 'Seconds to wait, by default 5. A stream of keys ends after them.'}
    PrevValue: {type: string, description: Requires that the key has this value.}
    PrevExist: {type: boolean, description: '`false` requires that the key does not exist. A refresh takes `true`.'}
    PointInTime:
      type: string
      description: The index of a command, a revision of etcd v3, a logged time (RFC 3339), or a time ago.
      pattern: '^([0-9]+|rev:[0-9]+|[0-9]{4}-.+|-([0-9]+[smhdw])+)$'
      examples: ['41', 'rev:376', '2026-11-30T00:04:07Z', '-1h30m']
    Patterns:
      type: array
      description: '`*` is any text within one part of a key, and `**` any parts.'
      items: {type: string, examples: ['/app/*/port']}
    JsonLines: {type: string, format: binary, description: One JSON object on each line.}
    ServerSentEvents:
      type: string
      description: Each `data` is one of the JSON lines, and each `id` an event number.

    Entry:
      type: object
      description: A key with its value, or a directory.
      required: [action, key, index]
      properties:
        action: {type: string, enum: [GET, ERASED]}
        key: {$ref: '#/components/schemas/Key'}
        value: {$ref: '#/components/schemas/Value'}
        dir: {type: boolean}
        expiration: {$ref: '#/components/schemas/Time'}
        ttl: {type: integer, description: The whole seconds until it expires.}
        index: {$ref: '#/components/schemas/Count', description: The last command of the state that is shown.}
        erased: {$ref: '#/components/schemas/Erased'}
    KeyOrDirectory:
      description: A key, or the children of a directory.
      oneOf:
        - $ref: '#/components/schemas/Entry'
        - {type: array, items: {$ref: '#/components/schemas/DirectoryEntry'}}
    # OpenAPI Generator would import `Entry` twice for `KeyOrDirectory`, which does not compile.
    DirectoryEntry:
      description: A child of a directory.
      allOf:
        - $ref: '#/components/schemas/Entry'
        - {type: object}
    Child:
      type: object
      required: [Key, Type]
      properties:
        Key: {type: string, description: Its name.}
        Value: {type: string, description: 'Its value, or `.` for a directory. Absent if it is erased.'}
        Type: {type: string, enum: [f, d]}
        Erased: {$ref: '#/components/schemas/Erased'}
    Change:
      type: object
      description: The result of a write, or the event of a long poll. An expiry shows as `DELETE`.
      required: [action, key, index]
      properties:
        action: {type: string, enum: [SET, ERASED, DELETE, REFRESH]}
        key: {$ref: '#/components/schemas/Key'}
        prevValue: {$ref: '#/components/schemas/Value'}
        value: {$ref: '#/components/schemas/Value'}
        newKey: {type: boolean}
        dir: {type: boolean}
        changed: {type: integer, description: The number of keys that a recursive delete has deleted.}
        expiration: {$ref: '#/components/schemas/Time'}
        ttl: {type: integer, description: The whole seconds until the key expires.}
        index: {$ref: '#/components/schemas/Count', description: The index of the command.}
        prevErased: {$ref: '#/components/schemas/Erased'}
        erased: {$ref: '#/components/schemas/Erased'}
    Event:
      type: object
      description: A change in a stream or a history. Only a history has the fields from `client` on.
      required: [action, key, index, event, time]
      properties:
        action: {type: string, enum: [SET, ERASED, DELETE, EXPIRE, REFRESH]}
        key: {$ref: '#/components/schemas/Key'}
        prevValue: {$ref: '#/components/schemas/Value'}
        value: {$ref: '#/components/schemas/Value'}
        newKey: {type: boolean}
        dir: {type: boolean}
        expiration: {$ref: '#/components/schemas/Time'}
        ttl: {type: integer}
        prevErased: {$ref: '#/components/schemas/Erased'}
        erased: {$ref: '#/components/schemas/Erased'}
        index: {$ref: '#/components/schemas/Count', description: 'Its command; for an expiry, the command before it.'}
        event: {$ref: '#/components/schemas/Count', description: Its event number.}
        time: {$ref: '#/components/schemas/Time'}
        by: {type: string, description: The user who made it.}
        client: {type: string, description: 'Without a user, the address of the client.'}
        machine: {type: string, description: The machine that made it.}
        restored: {$ref: '#/components/schemas/Count', description: 'For an undo, the index that it went back to.'}
        revision: {$ref: '#/components/schemas/Count', description: Its revision of etcd v3.}
        manager: {type: string, description: The field manager of Kubernetes.}
    Erased:
      type: object
      description: The command that has erased a value, which is then absent. In place of `GET` or `SET`, the action is `ERASED`.
      required: [index]
      properties:
        index: {$ref: '#/components/schemas/Count'}
        by: {type: string}
        retention: {type: boolean, description: It has enforced a retention setting.}
    Bookmark:
      type: object
      description: A position from which a stream can resume. `STATE` ends the listing of a subtree.
      required: [action]
      properties:
        action: {type: string, enum: [BOOKMARK, STATE]}
        key: {$ref: '#/components/schemas/Key'}
        index: {$ref: '#/components/schemas/Count'}
        event: {$ref: '#/components/schemas/Count', description: Absent while the watch waits for its `index`.}
        time: {$ref: '#/components/schemas/Time'}
    CaughtUp:
      type: object
      description: The end of the past in a stream with `caught_up`. The stream can resume from its position.
      required: [action]
      properties:
        action: {type: string, enum: [CAUGHT_UP]}
        index: {$ref: '#/components/schemas/Count'}
        event: {$ref: '#/components/schemas/Count', description: Absent while the watch waits for its `index`.}
        time: {$ref: '#/components/schemas/Time'}
    StreamError:
      type: object
      description: The last line of a response that cannot continue.
      required: [error]
      properties:
        error: {type: string}
    Pulse:
      type: object
      required: [index, event, time, events, keys]
      properties:
        index: {$ref: '#/components/schemas/Count'}
        event: {$ref: '#/components/schemas/Count'}
        time: {$ref: '#/components/schemas/Time'}
        leader: {type: string, description: The name of the leader.}
        events: {type: integer, description: The number of events since the last line.}
        keys: {type: array, items: {$ref: '#/components/schemas/Key'}, description: Up to 200 of their keys.}
        more: {type: boolean, description: Other keys have changed too.}
    LogPoint:
      type: string
      pattern: '^[0-9]+(\.[0-9]+)?$'
      description: The index of a command. For expiries, the index before them, a dot, and the number of their last event.
    LogRow:
      type: object
      description: A command, or the expiries of one logged time.
      required: [point, index, time, action, text, result, revision, changes]
      properties:
        point: {$ref: '#/components/schemas/LogPoint'}
        index: {$ref: '#/components/schemas/Count'}
        time: {$ref: '#/components/schemas/Time'}
        action: {type: string, description: 'The kind of command, as `etcd log show --action` names it.'}
        key: {$ref: '#/components/schemas/Key'}
        text: {type: string, description: 'The command for people, cut after 300 bytes.'}
        by: {$ref: '#/components/schemas/Name'}
        client: {type: string, description: 'The address of the client, if the command has no user.'}
        result: {type: string, enum: [done, refused, expired]}
        reason: {type: string, description: 'Why it was refused, or that the conditions of a transaction have failed.'}
        revision: {$ref: '#/components/schemas/Count'}
        changes: {type: integer, description: How many keys of clients it has changed.}
    LogEnd:
      type: object
      minProperties: 1
      properties:
        next: {$ref: '#/components/schemas/LogPoint'}
        end: {type: boolean, description: The log ends in this direction.}
        oldest: {type: integer, description: The commands before this one are no longer kept.}
    LogEvent:
      type: object
      required: [event, index, action, key]
      properties:
        event: {$ref: '#/components/schemas/Count'}
        index: {$ref: '#/components/schemas/Count'}
        action: {type: string, enum: [SET, DELETE, EXPIRE]}
        key: {$ref: '#/components/schemas/Key'}
        value: {type: string}
        prevValue: {type: string}
        expiration: {$ref: '#/components/schemas/Time'}
        dir: {type: boolean}
        erased: {type: boolean}
        prevErased: {type: boolean}
        isCut: {type: boolean, description: Only the first KiB of the key or of a value is shown.}
    Projections:
      type: object
      required: [command, tree, ring, expiry]
      properties:
        command: {$ref: '#/components/schemas/LogRow'}
        tree:
          type: object
          properties:
            keys: {type: integer, description: The number of keys and directories.}
            changed: {type: integer, description: The number of changes at this point.}
            changes: {type: array, items: {$ref: '#/components/schemas/LogEvent'}, description: The first 100 of them.}
        ring:
          type: object
          properties:
            length: {type: integer}
            capacity: {type: integer}
            events: {type: array, items: {$ref: '#/components/schemas/LogEvent'}, description: 'The last 10, oldest first.'}
        expiry:
          type: object
          properties:
            length: {type: integer, description: The number of deadlines.}
            next:
              type: array
              description: The first 10, each of a key or of a lease.
              items:
                type: object
                properties:
                  key: {$ref: '#/components/schemas/Key'}
                  lease: {type: string}
                  expiration: {$ref: '#/components/schemas/Time'}
    CommitLine:
      type: object
      description: Has one of these fields. The crate `etcd-projections` defines the parts of a commit.
      minProperties: 1
      maxProperties: 1
      properties:
        commit:
          type: object
          required: [position, revision, digest, result, changes]
          properties:
            position:
              type: object
              required: [index, event, time]
              properties:
                index: {$ref: '#/components/schemas/Count'}
                event: {$ref: '#/components/schemas/Count'}
                time: {$ref: '#/components/schemas/Time'}
            revision: {$ref: '#/components/schemas/Count'}
            digest: {type: string, description: The digest of the state after it.}
            result:
              type: object
              properties:
                success: {description: What it did.}
                refusal: {description: Why it did nothing.}
            request: {type: object, description: The idempotency key of its command.}
            changes: {type: array, items: {type: object}}
        changes: {type: array, items: {type: object}, description: The first changes of a large commit that follows.}
        heartbeat: {type: object, description: Nothing has happened for 15 s.}
        gone: {type: string, description: The end. The history lacks the commit of `after`.}
        error: {type: string, description: The end. Continue on another machine.}
        reset: {type: object, description: The keys of the state at this position follow.}
        key: {type: object, description: A key of that state.}
        bookmark: {type: string, description: That state is complete.}
    FeedLine:
      type: object
      description: A line of a feed that is not about a key.
      required: [action]
      properties:
        action: {type: string, enum: [RESET, COMMIT, BOOKMARK, CAUGHT_UP, HEARTBEAT, GONE, ERROR]}
        index: {$ref: '#/components/schemas/Count'}
        time: {$ref: '#/components/schemas/Time'}
        revision: {$ref: '#/components/schemas/Count'}
        refused: {type: string, description: Why the command did nothing.}
        gap: {type: string, enum: [open, closed], description: A gap of a mirror begins or ends here.}
        bookmark: {type: string, description: Store it with all lines so far.}
        error: {type: string, description: Why the feed ends.}

    Difference:
      type: object
      description: A key that differs. `from` or `to` is absent where the key does not exist, or its value is erased.
      required: [key]
      properties:
        key: {$ref: '#/components/schemas/Key'}
        from: {$ref: '#/components/schemas/Value'}
        to: {$ref: '#/components/schemas/Value'}
        fromErased: {$ref: '#/components/schemas/Erased'}
        toErased: {$ref: '#/components/schemas/Erased'}
        modRevision: {$ref: '#/components/schemas/Count', description: 'In a plan for an etcd, its revision there.'}
        lease: {type: string, description: 'In such a plan, the lease that the key gets, in hexadecimal.'}
        ttl: {type: integer, description: The lifetime of that lease.}
    TimelinePart:
      type: object
      required: [index, event, time]
      properties:
        index: {$ref: '#/components/schemas/Count'}
        event: {$ref: '#/components/schemas/Count'}
        time: {$ref: '#/components/schemas/Time'}
        changes: {type: integer, description: The changes in this part; absent if they were not counted.}
    Top:
      type: object
      required: [writes, data]
      properties:
        writes:
          type: object
          required: [from, to, sample, exact, changes, bytes, prefixes, keys, users]
          properties:
            from: {$ref: '#/components/schemas/TopBound'}
            to: {$ref: '#/components/schemas/TopBound'}
            sample: {type: number, description: The share that was read.}
            exact: {type: boolean, description: 'If false, rows may be too low or missing.'}
            gaps: {type: array, items: {$ref: '#/components/schemas/Gap'}}
            changes: {$ref: '#/components/schemas/Count'}
            bytes: {$ref: '#/components/schemas/Count'}
            prefixes: {$ref: '#/components/schemas/TopTable'}
            keys: {$ref: '#/components/schemas/TopTable'}
            users: {$ref: '#/components/schemas/TopTable'}
        data:
          type: object
          required: [sample, exact, count, bytes, prefixes, keys]
          properties:
            sample: {type: number}
            exact: {type: boolean}
            count: {$ref: '#/components/schemas/Count'}
            bytes: {$ref: '#/components/schemas/Count'}
            prefixes: {$ref: '#/components/schemas/TopTable'}
            keys: {$ref: '#/components/schemas/TopTable'}
    TopBound:
      type: object
      required: [index, time]
      properties:
        index: {$ref: '#/components/schemas/Count'}
        time: {$ref: '#/components/schemas/Time'}
    TopTable:
      type: array
      items:
        type: object
        description: Has one of `prefix`, `key` and `user`.
        required: [bytes]
        properties:
          prefix: {$ref: '#/components/schemas/Key'}
          key: {$ref: '#/components/schemas/Key'}
          user: {type: [string, 'null'], description: 'Null for expiries, and without authentication.'}
          changes: {$ref: '#/components/schemas/Count', description: Only in `writes`.}
          count: {$ref: '#/components/schemas/Count', description: The keys of a prefix in `data`.}
          bytes: {$ref: '#/components/schemas/Count'}
    Decoded:
      type: object
      required: [lines, masked]
      properties:
        lines:
          type: array
          items:
            type: object
            required: [sign, text]
            properties:
              sign: {type: string, pattern: '^[-+ ]$', description: 'A minus, a plus or a space.'}
              text: {type: string}
        masked: {type: boolean, description: Secrets were masked.}

    Selection:
      type: object
      description: The keys and changes of an undo. `key`, `exact`, `match` and `all` replace the path.
      properties:
        key: {type: array, items: {type: string}, description: These keys and those below them.}
        exact: {type: array, items: {type: string}, description: The same for keys as they are written.}
        match: {$ref: '#/components/schemas/Patterns'}
        all: {type: boolean, description: 'All keys, also those without a leading slash.'}
        at:
          type: string
          description: 'Undo everything after this point in time.'
          pattern: '^([0-9]+|rev:[0-9]+|[0-9]{4}-.+|-([0-9]+[smhdw])+)$'
          examples: ['41', '-1h30m']
        from:
          type: string
          description: 'Undo the commands from this point in time on.'
          pattern: '^([0-9]+|rev:[0-9]+|[0-9]{4}-.+|-([0-9]+[smhdw])+)$'
          examples: ['41', '-1h30m']
        to:
          type: string
          description: 'With `from`, the point in time of the last of them.'
          pattern: '^([0-9]+|rev:[0-9]+|[0-9]{4}-.+|-([0-9]+[smhdw])+)$'
          examples: ['41', '-1h30m']
        by: {type: string, minLength: 1, description: 'With `from`, only those of this user.'}
        deleted: {type: boolean, description: Only bring back deleted keys.}
        leases: {type: boolean, description: Give keys their leases back.}
        if_index: {type: integer, format: int64, minimum: 0, description: Refuse if a key has changed after this command.}
        dry_run: {type: boolean, description: Only list the changes and the conflicts.}
        timeout: {type: number, minimum: 0, default: 60, description: Seconds to wait.}
    UndoResult:
      type: object
      required: [action, key, at, changed, index]
      properties:
        action: {type: string, enum: [RESTORE]}
        key: {type: string, description: The directory that contains the selected keys.}
        at: {$ref: '#/components/schemas/Count', description: The index that they went back to.}
        changed: {$ref: '#/components/schemas/Count'}
        index: {$ref: '#/components/schemas/Count'}
        conflicts: {type: array, maxItems: 1000, items: {$ref: '#/components/schemas/Conflict'}}
        moreConflicts: {type: integer}
    Conflict:
      type: object
      description: A key that is left alone.
      required: [key, conflict]
      properties:
        key: {type: string}
        conflict: {type: string, enum: [changed, expired, erased, held, hazard]}
        index: {$ref: '#/components/schemas/Count', description: The command that has changed it since.}
        by: {type: string, description: The user of that command.}
        hazard: {type: string, enum: [lease, rewritten, encryption, orphan, terminating, taken, unallocated]}
        reason: {type: string}
    Plan:
      type: object
      required: [plan, before, after, harms]
      properties:
        plan: {type: string, description: Its id.}
        before: {type: array, items: {type: string}, description: What to do outside the store before it is applied.}
        after: {type: array, items: {type: string}, description: What to do afterwards.}
        harms: {type: object, additionalProperties: {type: string}, description: What each of its hazards may cause.}
        lostAfter: {$ref: '#/components/schemas/Count', description: 'With `lost`, the revision before the restore.'}
        source: {$ref: '#/components/schemas/Source'}
        refusal: {type: string, description: 'The error that applying it would get, for lack of permission or of room.'}
    Source:
      type: object
      description: On a mirror, the etcd that a plan is for.
      required: [cluster, revision, diverged, time]
      properties:
        cluster: {type: string}
        revision: {$ref: '#/components/schemas/Count'}
        diverged: {type: boolean}
        time: {$ref: '#/components/schemas/Time'}
        found:
          type: object
          description: After a divergence, the etcd that the mirror reaches now.
          required: [urls, cluster, revision]
          properties:
            urls: {type: string}
            cluster: {type: string}
            revision: {$ref: '#/components/schemas/Count'}

    Erasure:
      type: object
      required: [action]
      properties:
        action: {type: string, enum: [ERASE]}
        index: {$ref: '#/components/schemas/Count', description: Absent if an earlier erasure has covered everything.}
    Erasable:
      type: object
      required: [values, keys, current]
      properties:
        values: {type: integer, description: The earlier values that would be erased.}
        keys: {type: array, items: {$ref: '#/components/schemas/Key'}, description: The first 100 of their keys.}
        more: {type: boolean, description: There are more keys.}
        current: {type: integer, description: 'The current values, which stay.'}
        since: {$ref: '#/components/schemas/Count', description: 'If history was deleted, where the count begins.'}
    Retention:
      type: object
      required: [prefix]
      properties:
        prefix: {$ref: '#/components/schemas/Key'}
        seconds: {$ref: '#/components/schemas/Count', description: Absent once the setting is removed.}
        erased: {$ref: '#/components/schemas/Count', description: The command up to which it has erased.}
        compacted: {$ref: '#/components/schemas/Count', description: The revision up to which it may erase.}
    Quota:
      type: object
      required: [prefix, bytes, used]
      properties:
        prefix: {$ref: '#/components/schemas/Key'}
        bytes: {$ref: '#/components/schemas/Count'}
        used: {$ref: '#/components/schemas/Count'}
    Account:
      type: object
      required: [enabled, user, root, writes, readable]
      properties:
        enabled: {type: boolean, description: Authentication is enabled.}
        user: {type: [string, 'null']}
        root: {type: boolean}
        writes: {type: boolean, description: The user may write some key.}
        readable: {type: array, items: {type: string}, description: The readable subtrees. The empty text is all keys.}
    Token:
      type: object
      required: [token, key, index]
      properties:
        token: {type: string}
        key: {type: string, description: The key that stores its hash.}
        expiration: {$ref: '#/components/schemas/Time'}
        index: {$ref: '#/components/schemas/Count'}

    Machine:
      type: object
      required: [name, id, role, peerUrl, clientUrl]
      properties:
        name: {type: string}
        id: {type: string}
        role: {type: string, enum: [leader, follower, learner, replica, unreachable, unstarted]}
        peerUrl: {type: string}
        clientUrl: {type: string}
        index: {$ref: '#/components/schemas/Count', description: The last command that it has applied.}
        lag: {type: integer, description: The commands by which it is behind the most advanced machine.}
        status: {$ref: '#/components/schemas/MachineStatus'}
    MachineStatus:
      type: object
      required: [version, bytes, authentication, backup, certificates, authorities, conditions]
      properties:
        version: {type: string}
        compatibleWith: {type: string, description: The earlier release that can still take its place.}
        bytes: {$ref: '#/components/schemas/Count', description: The size of all keys and values.}
        authentication: {type: boolean}
        backup:
          type: [object, 'null']
          description: Its continuous backup.
          required: [ageSeconds, intervalSeconds, pending]
          properties:
            ageSeconds: {type: integer}
            intervalSeconds: {type: integer}
            pending: {type: boolean, description: None has succeeded since the start.}
            oldestIndex: {$ref: '#/components/schemas/Count'}
            oldestTime: {$ref: '#/components/schemas/Time'}
            verifiedSeconds: {type: integer}
            unusable: {type: string, description: Why the newest state cannot be restored.}
        certificates:
          type: object
          description: When its certificates for `clients` and `peers` expire.
          additionalProperties: {$ref: '#/components/schemas/Time'}
        authorities:
          type: object
          description: The same for the first trusted certificate authority.
          additionalProperties: {$ref: '#/components/schemas/Time'}
        diskFreeBytes: {$ref: '#/components/schemas/Count'}
        limit:
          type: object
          description: The nearest limit for data.
          required: [kind, usedBytes, maxBytes]
          properties:
            kind: {type: string, enum: [memory, data-limit, quota-backend-bytes, quota]}
            usedBytes: {$ref: '#/components/schemas/Count'}
            maxBytes: {$ref: '#/components/schemas/Count'}
        conditions:
          type: array
          description: What is wrong.
          items:
            type: object
            required: [code, severity, machine, facts, remedy]
            properties:
              code: {type: string}
              severity: {type: string, enum: [warning, problem, critical]}
              machine: {type: string, description: Empty if it concerns the whole cluster.}
              facts: {type: string}
              remedy: {type: string}
        erasure:
          type: object
          description: The commands of the newest erasure, and of the newest that is done in its files and its backup.
          required: [newest, done, backup, backupObstacle]
          properties:
            newest: {$ref: '#/components/schemas/Count'}
            done: {$ref: '#/components/schemas/Count'}
            backup: {type: [integer, 'null']}
            backupObstacle: {type: [string, 'null'], description: Why an operator has to clean the backup.}
            dueSeconds: {type: integer, description: The time until a postponed cleaning.}
        history:
          type: object
          required: [oldestIndex, oldestTime, limit, retain, shortfall]
          properties:
            oldestIndex: {$ref: '#/components/schemas/Count'}
            oldestTime: {type: [string, 'null'], format: date-time}
            limit:
              type: string
              description: Why the history begins there.
              enum: [none, retain, disk, backup, fetching, unavailable]
            retain: {type: string}
            shortfall: {type: [string, 'null'], description: Says that `--retain` does not fit the disk.}
        mirror:
          type: object
          required: [state, problem, sourceRevision, lagMillis]
          properties:
            state: {$ref: '#/components/schemas/MirrorState'}
            problem: {type: [string, 'null']}
            reason: {type: string}
            sourceRevision: {type: [integer, 'null']}
            lagMillis: {type: [integer, 'null']}
            restore: {$ref: '#/components/schemas/Gap'}
    Health:
      type: object
      required: [health]
      properties:
        health: {type: string, enum: ['true', 'false']}
        reason: {type: string}
    Backup:
      type: object
      required: [folder, index, all]
      properties:
        folder: {type: string, description: Its directory at the destination.}
        index: {$ref: '#/components/schemas/Count', description: Its last command.}
        all: {type: boolean, description: 'It has every write that was acknowledged before the request, or with `stale` all that this machine has.'}
        needsCleaning: {type: boolean, description: It has an erasure whose values it may still have. `etcd backup erase` removes them.}
    Damage:
      type: object
      required: [file, lastIndex, lastTime]
      properties:
        file: {type: string}
        lastIndex: {$ref: '#/components/schemas/Count'}
        lastTime: {$ref: '#/components/schemas/Time'}

    Mirror:
      type: object
      description: What is unknown, or has not happened yet, is null.
      required: [source, cluster, protected, state, problem, revision, sourceRevision, lagSeconds, verified, gaps,
                 restore, oldest]
      properties:
        source: {type: string, description: 'The URLs of etcd, with commas between them.'}
        cluster: {type: [string, 'null'], description: Its cluster id.}
        protected: {type: boolean, description: It needs credentials.}
        state: {$ref: '#/components/schemas/MirrorState'}
        problem: {type: [string, 'null'], description: Why the mirror is interrupted or has diverged.}
        revision: {$ref: '#/components/schemas/Count', description: The last revision that the mirror has completely.}
        sourceRevision: {type: [integer, 'null']}
        lagSeconds: {type: [number, 'null'], description: The time for which changes may be missing.}
        verified:
          type: [object, 'null']
          description: The last comparison that has found no difference.
          required: [revision, keys, time]
          properties:
            revision: {$ref: '#/components/schemas/Count'}
            keys: {$ref: '#/components/schemas/Count'}
            time: {$ref: '#/components/schemas/Time'}
        gaps: {type: array, items: {$ref: '#/components/schemas/Gap'}}
        restore:
          description: The last gap in which etcd was restored.
          oneOf: [{$ref: '#/components/schemas/Gap'}, {type: 'null'}]
        oldest: {$ref: '#/components/schemas/MirroredState', description: The oldest state that this machine keeps.}
    MirrorState: {type: string, enum: [following, listing, interrupted, diverged]}
    MirroredState:
      type: [object, 'null']
      required: [index, revision]
      properties:
        index: {$ref: '#/components/schemas/Count'}
        revision: {$ref: '#/components/schemas/Count'}
        time: {$ref: '#/components/schemas/Time'}
    Gap:
      type: object
      description: A span in which a mirror does not know the changes. Only a history has `action` and `index`.
      required: [cause, since, from, to]
      properties:
        action: {type: string, enum: [GAP]}
        index: {$ref: '#/components/schemas/Count'}
        cause: {$ref: '#/components/schemas/GapCause'}
        since: {type: [string, 'null'], format: date-time}
        from: {$ref: '#/components/schemas/MirroredState', description: 'The state before it, without `time`.'}
        to: {$ref: '#/components/schemas/MirroredState', description: The state after it; null while it is open.}
    GapCause: {type: string, enum: [first, compacted, backlog, skipped, unsupported, late]}
    Comparison:
      type: object
      required: [revision, keys, differing, differences]
      properties:
        revision: {$ref: '#/components/schemas/Count'}
        keys: {$ref: '#/components/schemas/Count'}
        differing: {$ref: '#/components/schemas/Count'}
        differences:
          type: array
          description: The first 20.
          items:
            type: object
            required: [key, difference]
            properties:
              key: {$ref: '#/components/schemas/Key'}
              difference: {type: string}
