//go:build !linux

package tcp

import "syscall"

// disablePacing is a no-op: only Linux lets a program choose the congestion control algorithm.
func disablePacing(_, _ string, _ syscall.RawConn) error { return nil }
