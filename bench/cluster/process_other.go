//go:build !linux

package cluster

import "syscall"

// DieWithParent keeps the signals of the terminal from children. Close must stop them.
func DieWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
