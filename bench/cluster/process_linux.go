package cluster

import "syscall"

// DieWithParent makes the kernel kill a child when this program ends, however it ends.
func DieWithParent() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
