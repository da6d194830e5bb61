// Package accesscmd implements the commands for access keys, admin tokens and sign-in links.
package accesscmd
