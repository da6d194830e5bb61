package cluster

import "syscall"

// DieWithParent returns process attributes that make the kernel kill the child when this program exits for
// any reason.
func DieWithParent() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
