// Package ingest has the steps that all writes of object data share: headers, tags and the ACL, object lock, the
// source of a copy, and the reservation of quota.
package ingest
