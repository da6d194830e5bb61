package repository

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestLockNamesItsHolder(t *testing.T) {
	name := t.TempDir()
	lock, err := lockName(name)
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	_, err = lockName(name)
	wantError(t, err, ErrLocked)
	if want := fmt.Sprintf("process %d of user %d", os.Getpid(), os.Geteuid()); !strings.Contains(err.Error(), want) {
		t.Errorf("the error %q does not name the %s", err, want)
	}
}
