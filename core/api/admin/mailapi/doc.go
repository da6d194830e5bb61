// Package mailapi implements the admin operations of the mail server: its configuration, and the proxy to its
// buckets.
//
// This package is not public API, and may change at any time.
package mailapi
