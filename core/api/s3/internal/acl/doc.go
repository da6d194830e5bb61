// Package acl implements the access control lists of buckets and objects, which are either private or public-read.
package acl
