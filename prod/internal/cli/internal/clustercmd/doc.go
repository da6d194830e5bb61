// Package clustercmd implements the commands for the members of a cluster: node, upgrade and clock.
package clustercmd
