package localnode

import (
	"os"
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"
)

// The change of user is permanent, so it happens in a child process. With the default of fs.suid_dumpable, the kernel
// clears the dumpable attribute too.
func TestBecomeIsPermanentAndPreventsTracing(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("this needs root")
	}
	const childVariable = "LOCALNODE_TEST_CHILD"
	if os.Getenv(childVariable) == "" {
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = []string{childVariable + "=1"}
		if out, err := child.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return
	}

	const id = 54321
	user := &account{uid: id, groups: []int{id}}
	if err := user.become(); err != nil {
		t.Fatal(err)
	}
	if ruid, euid, suid := unix.Getresuid(); ruid != id || euid != id || suid != id {
		t.Errorf("the real, effective and saved user IDs are %d, %d and %d", ruid, euid, suid)
	}
	if dumpable, err := unix.PrctlRetInt(unix.PR_GET_DUMPABLE, 0, 0, 0, 0); err != nil || dumpable != 0 {
		t.Errorf("the dumpable attribute is %d: %v", dumpable, err)
	}
}
