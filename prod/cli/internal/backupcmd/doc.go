// Package backupcmd implements the command that backs up the configuration, and reads its files.
//
// This package is not public API, and may change at any time.
package backupcmd
