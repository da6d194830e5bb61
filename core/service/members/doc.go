// Package members selects and names the members of a cluster for messages to operators.
//
// This package is not public API, and may change at any time.
package members
