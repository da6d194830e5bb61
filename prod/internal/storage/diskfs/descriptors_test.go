package diskfs

import (
	"errors"
	"syscall"
	"testing"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/prod/internal/system/sched"
)

// A lack of file descriptors fails a call without looking like damage, and leaves nothing behind.
func TestLackOfDescriptors(t *testing.T) {
	var limit syscall.Rlimit
	limitErr := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit)
	for _, usePacks := range []bool{false, true} {
		d, err := Open(sched.New(rt.NodeID{}, sched.Options{}), Options{
			Root:        t.TempDir(),
			Reserve:     -1,
			NoSync:      true,
			packSizeMax: 1 << 20,
			UsePacks:    usePacks,
		})
		if err != nil || limitErr != nil {
			t.Fatal(err, limitErr)
		}
		defer d.Close()
		useDisk := func() []error {
			writeErr := d.Write(t.Context(), block.Hash{1}, []byte("content"))
			_, readErr := d.Read(t.Context(), block.Hash{1}, nil)
			_, listErr := d.List(t.Context(), 1)
			return []error{writeErr, readErr, listErr, d.Remove(t.Context(), block.Hash{2})}
		}

		err = errors.Join(errors.Join(useDisk()...),
			syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Max: limit.Max}))
		failures := useDisk()
		err = errors.Join(err, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit), errors.Join(useDisk()...))
		if err != nil {
			t.Error(err)
		}
		for i, err := range failures {
			if !errors.Is(err, local.ErrDiskUnavailable) || errors.Is(err, block.ErrDisk) {
				t.Errorf("packs: %v; call %d: %v", usePacks, i, err)
			}
		}
	}
}
