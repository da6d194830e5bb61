//go:build !linux

package durable

import "os"

// SyncData makes a file's content and size durable.
func SyncData(f *os.File) error { return f.Sync() }
