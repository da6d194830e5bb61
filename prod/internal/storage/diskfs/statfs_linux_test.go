package diskfs

import (
	"syscall"
	"testing"
)

func TestBlockUnitOfVirtiofs(t *testing.T) {
	if got := blockUnit(syscall.Statfs_t{Bsize: 1 << 20, Frsize: 4096}); got != 4096 {
		t.Errorf("the unit is %d bytes", got)
	}
}
