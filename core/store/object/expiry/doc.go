// Package expiry evaluates a bucket's lifecycle rules on one replica's rows, a page at a time, and expires or
// transitions what is due through [Objects]. Package service/expiration decides which node does so, and when. See
// "Lifecycle expiration" in ../DESIGN.md.
//
// This package is not public API, and may change at any time.
package expiry
