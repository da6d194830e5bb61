// Package peoplecmd implements the commands for users, groups and roles, and their providers, places and share
// links.
//
// This package is not public API, and may change at any time.
package peoplecmd
