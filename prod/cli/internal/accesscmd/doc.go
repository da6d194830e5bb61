// Package accesscmd implements the commands for access keys, admin tokens and sign-in links.
//
// This package is not public API, and may change at any time.
package accesscmd
