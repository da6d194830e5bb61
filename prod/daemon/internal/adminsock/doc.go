// Package adminsock names the admin socket of a data directory, and reaches it even if its path is too long for
// a socket address.
//
// This package is not public API, and may change at any time.
package adminsock
