// Package admin implements the JSON HTTP API for operators. It reports the state of a node and changes the
// cluster-wide configuration.
//
// Every operation is declared once, in operations.go. [Handler] routes requests by these declarations, Go programs
// such as the command line call them with [Operation.Call], and the OpenAPI document is generated from them:
//
//	var b admin.Bucket
//	err := admin.GetBucket.For("photos").Call(ctx, client, nil, &b)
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
//  3. A request body is at most BodyMax bytes of JSON without unknown fields. Unknown query parameters are
//     rejected too, except by the probes, the metrics and the proxies.
//  4. If the plan for a layout has warnings that require confirmation, the layout is rejected until each
//     warning is confirmed by its code. This applies to programs as well as to people.
//  5. Secrets appear only in responses of routes that require the keys or admin scope.
//  6. While any bucket has object lock, [Handler.WithTokenAuth] delays operations that add a node, reduce
//     redundancy or raise the cluster's maximum retention. They fail with the code waiting_period, and the
//     request appears in the status of every node. The same token can repeat the request once after
//     [Config.ObjectLockDelay].
//
// This package is not public API, and may change at any time.
package admin
