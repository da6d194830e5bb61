// Package admin implements the JSON HTTP API for operators. It reports the state of a node and changes the
// cluster-wide configuration.
//
// Every operation is declared once, in operations.go. [Handler] routes requests by these declarations, Go programs
// such as the command line call them with [route.Operation.Call], and the OpenAPI document is generated from them:
//
//	var b bucketapi.Bucket
//	err := admin.GetBucket.For("photos").Call(ctx, client, nil, &b)
//
// This package only holds that table and connects the subjects, each of which has a package with its handlers and
// its request and response types:
//
//	clusterapi   creating, joining and changing the members of a cluster
//	layoutapi    staging, planning and applying layouts
//	statusapi    the status, space usage and warnings
//	monitorapi   probes, metrics, traffic, jobs and alerts
//	repairapi    verification, scrubs and lost data
//	backupapi    backups of the configuration
//	bucketapi    buckets and their settings
//	lockapi      the limits and waiting periods of object lock
//	accessapi    access keys, admin tokens and sign-in links
//	peopleapi    users, their sign-in and share links
//	mailapi      the mail server
//
// All of them build on package route, which dispatches and authenticates requests and defines the errors. They
// use the node's [Components] through package subject, and [New] panics if one is missing. The tests run on
// simulated nodes.
//
// The contract with the caller:
//
//  1. Handler.WithoutAuth serves every request without a token. It is meant for the socket in the data
//     directory, which only its owner can open. Handler.WithTokenAuth is for the admin listener. It requires a
//     bearer token with the [route.Scope] of the route, except for /livez and /readyz, and for /metrics from local
//     programs. Requests that need more than the read scope check the token like an access key, so a node
//     without a quorum rejects them. A console session is a token stored only on this node, and works without
//     a quorum. Tokens are revalidated while a body is read or proxied.
//  2. A failed request returns a [route.Error] with a stable code, a message and, where possible, a remedy. The
//     request had no effect unless the code is outcome_unknown.
//  3. A request body is at most [route.BodyMax] bytes of JSON without unknown fields. Unknown query parameters are
//     rejected too, except by the probes, the metrics and the proxies.
//  4. If the plan for a layout has warnings that require confirmation, the layout is rejected until each
//     warning is confirmed by its code. This applies to programs as well as to people.
//  5. Secrets appear only in responses of routes that require the keys or admin scope.
//  6. While any bucket has object lock, Handler.WithTokenAuth delays operations that add a node, reduce
//     redundancy or raise the cluster's maximum retention. They fail with the code waiting_period, and the
//     request appears in the status of every node. The same token can repeat the request once after
//     [Config.ObjectLockDelay].
//  7. Handler.ForMembers serves only the operations that operations.go marks for it, and grants no scope.
//
// This package is not public API, and may change at any time.
package admin
