// Package lockapi implements the cluster-wide part of object lock in the admin API: the maximum retention, and
// the waiting period of dangerous operations. Other subjects run such operations through [Handler.RunProtected].
//
// This package is not public API, and may change at any time.
package lockapi
