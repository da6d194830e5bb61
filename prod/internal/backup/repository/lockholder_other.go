//go:build !linux

package repository

// explainLockHolder has nothing to add on systems without abstract sockets.
func explainLockHolder(string) error { return ErrLocked }
