package diskfs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/prod/internal/system/powercut"
	"granary/prod/internal/system/sched"
	"granary/sim/testtier"
)

// TestPowerCutsOnBlockDisk checks rules 1 and 2.
func TestPowerCutsOnBlockDisk(t *testing.T) {
	testtier.SkipSlow(t)
	m, h := newMachine(t), block.Hash{1}
	m.opts.Root = filepath.Join(powercut.TempDir(t), "disk")
	env := sched.New(rt.NodeID{1}, sched.Options{})
	defer env.Stop(time.Minute)
	r := powercut.Record(t, filepath.Dir(m.opts.Root), "disk/"+lockName, "disk/blocks/[^0]?")
	promise := func(err error, allowed ...string) {
		if err != nil {
			t.Fatal(err)
		}
		opts := m.opts // has the disk's ID once Open has returned it
		r.Promise(fmt.Sprint("the disk opens, and the block is one of ", allowed), func() error {
			d, err := Open(env, opts)
			if err != nil {
				return err
			}
			defer d.Close()
			content, err := d.Read(t.Context(), h, nil)
			if errors.Is(err, block.ErrNotFound) {
				content, err = []byte("missing"), nil
			}
			if err == nil && !slices.Contains(allowed, string(content)) {
				err = fmt.Errorf("it is %q", content)
			}
			return err
		})
	}

	promise(os.Mkdir(m.opts.Root, 0o700), "missing") // as an interrupted Open leaves it
	_, d, stop := m.open()
	promise(nil, "missing", "first")
	promise(d.Write(t.Context(), h, []byte("first")), "first", "second")
	r.Kill(d.blockDir(h), func() { d.Write(t.Context(), h, []byte("second")) })
	stop()

	_, _, stop = m.open()
	promise(nil, "second")
	stop()
	r.Verify()
}
