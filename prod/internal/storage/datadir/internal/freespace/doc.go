// Package freespace keeps a node able to write metadata on a full disk, with a reserve while it runs and a
// ballast file for its next start.
package freespace
