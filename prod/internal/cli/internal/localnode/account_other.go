//go:build !linux

package localnode

import "syscall"

// setUser changes all user IDs of a process of root. macOS and FreeBSD then let only root trace it.
func setUser(uid int) error { return syscall.Setuid(uid) }
