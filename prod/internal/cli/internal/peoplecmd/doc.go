// Package peoplecmd implements the commands for users, groups and roles, and their providers, places and share
// links.
package peoplecmd
