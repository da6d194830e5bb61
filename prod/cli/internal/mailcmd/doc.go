// Package mailcmd implements the commands for mail users and their mailboxes.
//
// This package is not public API, and may change at any time.
package mailcmd
