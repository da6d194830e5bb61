package localnode

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// setUser changes all user IDs of a process of root, and keeps that user from tracing it or reading its memory.
//
// A change of the effective ID resets the dumpable attribute to fs.suid_dumpable, whose value 1 permits both. The
// attribute can therefore only be cleared afterwards. Until then, root's saved ID keeps the user out, and the change
// of that ID alone does not reset the attribute. See ptrace(2) and PR_SET_DUMPABLE(2const).
func setUser(uid int) error {
	if err := syscall.Setresuid(uid, uid, 0); err != nil {
		return err
	}
	if err := unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0); err != nil {
		return err
	}
	return syscall.Setresuid(uid, uid, uid)
}
