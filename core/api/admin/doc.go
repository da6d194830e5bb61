// Package admin implements the JSON HTTP API for operators. It reports the state of a node and changes the
// cluster-wide configuration. The command line is a client of this API and uses the types of this package.
//
//	GET    /v1/status                  node and cluster status, with warnings
//	GET    /v1/usage                   space used by nodes, zones, buckets and keys
//	GET    /v1/verify                  data integrity; POST starts a verification, DELETE cancels it
//	GET    /v1/buckets                 lists buckets; POST creates a bucket
//	GET    /v1/buckets/{name}          DELETE deletes the bucket; POST …/allow and …/deny change grants
//	PUT    /v1/buckets/{name}/policy   sets the bucket policy; POST …/explain evaluates a request
//	GET    /v1/buckets/{name}/lifecycle/preview  data that would expire now; ?from=NEXT continues
//	GET    /v1/buckets/{name}/notification  delivery status; PUT adds a private webhook, POST …/remove removes
//	                                   one webhook, DELETE all
//	GET    /v1/webhooks                lists shared webhooks; PUT …/{name} sets one, DELETE …/{name} deletes it
//	GET    /v1/buckets/{name}/copy     replication status; PUT sets the target, DELETE disables it
//	PUT    /v1/buckets/{name}/read-through  sets the source of an import; DELETE clears it
//	PUT    /v1/buckets/{name}/site     enables static website hosting
//	PUT    /v1/buckets/{name}/max-retention  sets the bucket's maximum retention
//	GET    /v1/object-lock             maximum retention and delayed requests; PUT sets the maximum
//	DELETE /v1/object-lock/requests/{id}  cancels a delayed request
//	GET    /v1/keys                    lists access keys; POST creates a key, POST …/import imports one
//	GET    /v1/keys/{id}               …/secret includes the secret; POST …/rotate rotates; DELETE revokes
//	GET    /v1/layout                  live and staged roles; GET …/history lists earlier versions
//	POST   /v1/layout/assign           stages a role; …/remove stages its removal, …/params parameters,
//	                                   …/revert a return to the live or an earlier version
//	GET    /v1/layout/plan             plan for the staged layout; ?bandwidth=BYTES
//	POST   /v1/layout/apply            applies the staged layout
//	POST   /v1/layout/rebalance        rebalances the live roles within a budget
//	GET    /v1/layout/explain          capacity bottlenecks; …/{node} explains a node's share
//	POST   /v1/layout/simulate         simulates changes without staging; …/buy plans a purchase
//	GET    /v1/blocks/lost             blocks on no reachable node; ?after=HASH continues
//	POST   /v1/blocks/mark-lost        marks blocks that no node holds as lost
//	GET    /v1/nodes                   POST issues a join token; DELETE /v1/nodes/{node} removes a node
//	GET    /v1/stop-check              whether ?node= or ?zone= can stop safely; POST also takes a permit
//	POST   /v1/nodes/{node}/restart    restarts a node if it can stop safely
//	POST   /v1/upgrade/finish          raises the feature level once all nodes support it
//	GET    /v1/tokens                  POST creates an admin token; DELETE /v1/tokens/{name} revokes it
//	POST   /v1/sessions                creates a console sign-in link; DELETE ends all sessions
//	POST   /v1/session                 exchanges a link's code for a session; GET shows it, DELETE ends it
//	GET    /v1/bucket-search           a page of buckets with their usage; ?text=PART&key=ID&from=NEXT
//	GET    /v1/buckets/{name}/presign  a presigned URL; ?op=get&object=NAME&key=ID&seconds=60
//	GET    /v1/traffic  /v1/refusals   the node's requests in the last hour; recently denied requests
//	POST   /v1/init  /v1/join          create a cluster, or join an existing one
//	GET    /livez  /readyz  /metrics   health probes and metrics
//
// The contract with the caller:
//
//  1. [Handler.WithoutAuth] serves every request without a token. It is meant for the socket in the data
//     directory, which only its owner can open. [Handler.WithTokenAuth] is for all other listeners. It requires a
//     bearer token with the [Scope] of the route, except for /livez and /readyz, and for /metrics from local
//     programs. Requests that need more than the read scope check the token like an access key, so a node
//     without a quorum rejects them. A console session is a token stored only on this node, and works without
//     a quorum. Tokens are revalidated while a body is read or proxied.
//  2. A failed request returns an [Error] with a stable code, a message and, where possible, a remedy. The
//     request had no effect unless the code is outcome_unknown.
//  3. A request body is at most BodyMax bytes of JSON without unknown fields.
//  4. If the plan for a layout has warnings that require confirmation, the layout is rejected until each
//     warning is confirmed by its code. This applies to programs as well as to people.
//  5. Secrets appear only in responses of routes that require the keys or admin scope.
//  6. While any bucket has object lock, [Handler.WithTokenAuth] delays operations that add a node, reduce
//     redundancy or raise the cluster's maximum retention. They fail with the code waiting_period, and the
//     request appears in the status of every node. The same token can repeat the request once after
//     [Config.ObjectLockDelay].
package admin
