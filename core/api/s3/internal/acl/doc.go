// Package acl implements the access control lists of buckets and objects, which are either private or public-read.
//
// This package is not public API, and may change at any time.
package acl
