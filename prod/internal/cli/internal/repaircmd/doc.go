// Package repaircmd implements the commands that check and repair stored data, on a running or a stopped node.
package repaircmd
