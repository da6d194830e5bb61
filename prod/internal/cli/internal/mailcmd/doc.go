// Package mailcmd implements the commands for mail users and their mailboxes.
package mailcmd
