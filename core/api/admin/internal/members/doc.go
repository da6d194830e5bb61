// Package members finds and names the members of a cluster for the admin API.
//
// This package is not public API, and may change at any time.
package members
