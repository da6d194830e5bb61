// Package admin is the HTTP API for operators, in JSON. It shows the state of a node, and changes what the
// cluster agrees on. The command line is its client, and uses the types of this package.
//
//	GET    /v1/status                  the state of the node and the cluster, with warnings
//	GET    /v1/usage                   how full nodes, sites, buckets and keys are
//	GET    /v1/verify                  whether all is intact; POST begins a verification, DELETE ends it
//	GET    /v1/buckets                 POST creates one
//	GET    /v1/buckets/{name}          DELETE deletes it; POST …/allow and …/deny change grants
//	PUT    /v1/buckets/{name}/policy   sets its policy; POST …/explain says whether a request is allowed
//	GET    /v1/buckets/{name}/lifecycle/preview  what its rules would delete now; ?from=NEXT goes on
//	GET    /v1/buckets/{name}/copy     what is not at another store yet; PUT says which one, DELETE none
//	PUT    /v1/buckets/{name}/read-through  names the source of an import; DELETE ends that
//	PUT    /v1/buckets/{name}/site     makes it a web site
//	PUT    /v1/buckets/{name}/max-retention  limits the retention of its versions
//	GET    /v1/object-lock             the maximum retention and delayed requests; PUT sets the maximum
//	DELETE /v1/object-lock/requests/{id}  cancels a delayed request
//	GET    /v1/keys                    POST creates one; POST /v1/keys/import takes an existing one
//	GET    /v1/keys/{id}               …/secret adds its secret; POST …/rotate replaces that; DELETE revokes
//	GET    /v1/layout                  live and staged roles; GET …/history former versions
//	POST   /v1/layout/assign           stages a role; …/remove that a node has none, …/params parameters,
//	                                   …/revert those of the live version, or a former one
//	GET    /v1/layout/plan             the next version, as staged; ?bandwidth=BYTES
//	POST   /v1/layout/apply            applies it
//	POST   /v1/layout/rebalance        applies a more even one of the live roles, on a budget
//	GET    /v1/layout/explain          what limits the layout; …/{node} explains a node's share
//	POST   /v1/layout/simulate         a layout after changes that are not staged; …/buy what to buy
//	GET    /v1/blocks/lost             blocks that are on no reachable node; ?after=HASH goes on
//	POST   /v1/blocks/mark-lost        marks blocks lost that no member has
//	GET    /v1/nodes                   POST issues a join token; DELETE /v1/nodes/{node} removes one
//	GET    /v1/stop-check              whether ?node= or ?zone= may stop; POST also gives a permit to stop
//	POST   /v1/nodes/{node}/restart    restarts a node, if it may stop
//	POST   /v1/upgrade/finish          raises the feature level, once all nodes support it
//	GET    /v1/tokens                  POST creates a token of this API; DELETE /v1/tokens/{name} revokes it
//	POST   /v1/sessions                makes a link that signs in to the console; DELETE ends all sessions
//	POST   /v1/session                 exchanges a link's code for a session; GET shows it, DELETE ends it
//	GET    /v1/bucket-search           a page of buckets with their usage; ?text=PART&key=ID&from=NEXT
//	GET    /v1/buckets/{name}/presign  a presigned URL; ?op=get&object=NAME&key=ID&seconds=60
//	GET    /v1/traffic  /v1/refusals   the node's requests of the last hour; its latest refusals
//	POST   /v1/init  /v1/join          found a cluster, or become a member of one
//	GET    /livez  /readyz  /metrics   for machines
//
// The contract with the caller:
//
//  1. [Handler.Trusted] serves all requests without a token: it is for the socket in the data folder, which
//     only its owner can open. [Handler.Guarded] is for all other listeners. It needs a bearer token with the
//     [Scope] of the route, except for /livez and /readyz, and for /metrics to programs of the same machine.
//     A token for more than reading is checked like an access key: a node that is cut off accepts none.
//     A session of the console is a token that only this node knows. It works without the others.
//     A token is checked again while a body is read or passed on.
//  2. A failed request is answered with an [Error]: a stable code, a message and, if possible, what to do
//     next. Nothing was changed, unless the code is outcome_unknown.
//  3. A body is at most BodyMax bytes of JSON without unknown fields.
//  4. A layout whose plan has warnings to confirm is refused until each is confirmed by its code: for
//     programs as for people.
//  5. A secret is only in answers to routes that need the scope keys or admin.
//  6. While a bucket has object lock, [Handler.Guarded] delays operations that admit a machine, reduce copies
//     or raise the cluster's maximum retention. They fail with the code waiting_period, which records the
//     request for the status of all nodes. The same token can repeat it once after [Config.ObjectLockDelay].
package admin
