// Package servercmd implements the commands that configure and run a node: server, init, join and config.
package servercmd
