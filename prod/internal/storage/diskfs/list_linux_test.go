package diskfs

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/prod/internal/storage/pack"
	"granary/sim/testtier"
)

// List returns the other blocks together with the error of an unreadable pack. A restore would otherwise
// delete the presence records of all of them.
func TestListContinuesAfterUnreadablePack(t *testing.T) {
	testtier.SkipSlow(t)
	hidden := block.Hash{1, 1}
	inPack, inFile := block.Hash{1, 2}, block.Hash{1, 3}
	m := newMachine(t)
	m.opts.NoSync = true
	for _, h := range []block.Hash{inFile, hidden, inPack} { // each start begins a new pack
		m.usePacks(h != inFile)
		m.run(func(ctx context.Context, _ rt.Env, d block.Disk) { mustSucceed(t, d.Write(ctx, h, []byte("block"))) })
	}
	records, err := pack.Locate(packDir(m.opts.Root))
	mustSucceed(t, err, os.Remove(filepath.Join(packDir(m.opts.Root), "INDEX")))

	// On Linux, opening a socket fails with ENXIO, which counts as a read error.
	path := records[0].Path
	mustSucceed(t, os.Remove(path), unix.Mknod(path, unix.S_IFSOCK|0o600, 0))

	_, d, stop := m.open()
	defer stop()
	got, err := d.List(t.Context(), hidden[0])
	if want := []block.Hash{inPack, inFile}; !slices.Equal(got, want) || !errors.Is(err, local.ErrUnsearched) {
		t.Errorf("listed %.4v, %v; want %.4v and ErrUnsearched", got, err, want)
	}
}
