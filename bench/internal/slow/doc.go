// Package slow connects many slow clients to a node and measures their effect on fast clients.
package slow
