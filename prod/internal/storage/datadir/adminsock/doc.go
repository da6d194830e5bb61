// Package adminsock names the admin socket of a data directory, and reaches it even if its path is too long for
// a socket address.
package adminsock
