package disktest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
)

func testBasics(t *testing.T, m DiskHarness) {
	mustRunOnMachine(t, m, func(ctx context.Context, _ rt.Env, d block.Disk) error {
		h := testHash(7)
		write := func(data []byte) error {
			want := append([]byte{}, data...)
			return cmp.Or(d.Write(ctx, h, data), wantFile(ctx, d, h, want))
		}
		remove := func() error { return cmp.Or(d.Remove(ctx, h), wantFile(ctx, d, h, nil)) }
		return errors.Join(wantFile(ctx, d, h, nil), remove(),
			write(testContent(1, 10_000)),
			write(testContent(2, 3)), // a shorter file must leave no tail of the old one
			write(nil),
			write(testContent(3, 1<<20)),
			remove(), remove(),
			write(testContent(4, 5)))
	})
}

func testNoBufferAliasing(t *testing.T, m DiskHarness) {
	mustRunOnMachine(t, m, func(ctx context.Context, _ rt.Env, d block.Disk) error {
		data := testContent(1, 9000)
		if err := d.Write(ctx, testHash(3), data); err != nil {
			return err
		}
		clear(data)
		got, err := d.Read(ctx, testHash(3), make([]byte, 0, 20_000))
		if err != nil {
			return err
		}
		clear(got)
		return wantFile(ctx, d, testHash(3), testContent(1, 9000))
	})
}

func testEndedContext(t *testing.T, m DiskHarness) {
	mustRunOnMachine(t, m, func(ctx context.Context, env rt.Env, d block.Disk) error {
		if err := d.Write(ctx, testHash(3), testContent(1, 100)); err != nil {
			return err
		}
		ended, cancel := env.WithCancel(ctx)
		cancel()
		_, readErr := d.Read(ended, testHash(3), nil)
		_, _, walkErr := d.Walk(ended, block.Position{})
		_, listErr := d.List(ended, 0)
		_, usageErr := d.Usage(ended)
		writeErr, removeErr := d.Write(ended, testHash(3), testContent(2, 100)), d.Remove(ended, testHash(3))
		for i, err := range []error{readErr, walkErr, listErr, usageErr, writeErr, removeErr} {
			if !errors.Is(err, context.Canceled) {
				return fmt.Errorf("ended context, call %d of read, walk, list, usage, write, remove: %v", i, err)
			}
		}
		return wantFile(ctx, d, testHash(3), testContent(1, 100))
	})
}

func testList(t *testing.T, m DiskHarness) {
	mustRunOnMachine(t, m, func(ctx context.Context, _ rt.Env, d block.Disk) error {
		w := diskModel{}
		return errors.Join(w.fillDisk(ctx, d, 25, func(int) int { return 10 }), w.checkDisk(ctx, d))
	})
}

// wantListing lists and walks the disk, and compares the results with the sorted hashes in all.
func wantListing(ctx context.Context, d block.Disk, all []block.Hash) error {
	got, err := ListAll(ctx, d)
	if err != nil {
		return err
	}
	if !slices.Equal(got, all) {
		return fmt.Errorf("listed %d hashes %v, want %d", len(got), got, len(all))
	}

	if got, err = WalkAll(ctx, d); err != nil {
		return err
	}
	slices.SortFunc(got, block.Hash.Compare)
	if !slices.Equal(got, all) {
		return fmt.Errorf("walked %d hashes %v, want %d", len(got), got, len(all))
	}
	return nil
}

func testUsage(t *testing.T, m DiskHarness) {
	mustRunOnMachine(t, m, func(ctx context.Context, _ rt.Env, d block.Disk) error {
		u, err := d.Usage(ctx)
		if err != nil {
			return err
		}
		if u.Total <= 0 || u.Free <= 0 || u.Free > u.Total {
			return fmt.Errorf("usage of a new disk: %+v", u)
		}
		return nil
	})
}

func testReopen(t *testing.T, m DiskHarness) {
	w := diskModel{}
	mustRunOnMachine(t, m, func(ctx context.Context, _ rt.Env, d block.Disk) error {
		return w.fillDisk(ctx, d, 6, func(n int) int { return 5000 * n })
	})
	for range 2 {
		mustRunOnMachine(t, m, func(ctx context.Context, _ rt.Env, d block.Disk) error { return w.checkDisk(ctx, d) })
	}
}

func testFullDisk(t *testing.T, m DiskHarness) {
	a := testHash(3)
	b := testHash(4)
	c := testHash(50)
	mustRunOnMachine(t, m, func(ctx context.Context, _ rt.Env, d block.Disk) error {
		return errors.Join(d.Write(ctx, a, testContent(1, 9000)), d.Write(ctx, b, testContent(2, 9000)))
	})

	m.Fill()
	mustRunOnMachine(t, m, func(ctx context.Context, _ rt.Env, d block.Disk) error {
		if u, err := d.Usage(ctx); err != nil || u.Free != 0 {
			return fmt.Errorf("usage of a full disk: %+v, error %v", u, err)
		}
		for _, h := range []block.Hash{a, c} {
			if err := d.Write(ctx, h, testContent(9, 9000)); !errors.Is(err, block.ErrDiskFull) {
				return fmt.Errorf("write to a full disk: %v", err)
			}
		}
		return errors.Join(wantFile(ctx, d, a, testContent(1, 9000)), wantFile(ctx, d, b, testContent(2, 9000)),
			wantFile(ctx, d, c, nil), wantListing(ctx, d, []block.Hash{a, b}),
			d.Remove(ctx, b), wantFile(ctx, d, b, nil),
			d.Write(ctx, a, testContent(3, 4000)), wantFile(ctx, d, a, testContent(3, 4000))) // a smaller file fits
	})
}

// testBatchOnFullDisk checks that each file of a batch has its own result.
func testBatchOnFullDisk(t *testing.T, m DiskHarness) {
	a := testHash(3)
	b := testHash(4)
	c := testHash(50)
	old, smaller := testContent(1, 9000), testContent(2, 4000)
	mustRunOnMachine(t, m, func(ctx context.Context, env rt.Env, d block.Disk) error {
		return errors.Join(local.WriteAll(ctx, env, d, []local.File{{Hash: a, Data: old}, {Hash: b, Data: old}})...)
	})

	m.Fill()
	mustRunOnMachine(t, m, func(ctx context.Context, env rt.Env, d block.Disk) error {
		files := []local.File{{Hash: c, Data: old}, {Hash: a, Data: smaller}, {Hash: b, Data: testContent(3, 9000)}}
		errs := local.WriteAll(ctx, env, d, files)
		if !errors.Is(errs[0], block.ErrDiskFull) || errs[1] != nil || !errors.Is(errs[2], block.ErrDiskFull) {
			return fmt.Errorf("batch on a full disk: %v, want only the smaller file to fit", errs)
		}
		return errors.Join(wantFile(ctx, d, a, smaller), wantFile(ctx, d, b, old), wantFile(ctx, d, c, nil))
	})
}

// testReadOnlyDisk checks a disk that becomes read-only while it is open, is opened in that state, and then becomes
// writable again.
func testReadOnlyDisk(t *testing.T, m DiskHarness) {
	a := testHash(3)
	b := testHash(50)
	content := testContent(1, 9000)
	wantReadOnly := func(ctx context.Context, d block.Disk) error {
		u, err := d.Usage(ctx) // comes first, because an idle node has nothing else to go by
		for i, refusal := range []error{u.ReadOnly, d.Write(ctx, a, nil), d.Write(ctx, b, nil), d.Remove(ctx, a)} {
			if !errors.Is(refusal, block.ErrDiskReadOnly) {
				err = errors.Join(err, fmt.Errorf("call %d on a read-only disk: %v", i, refusal))
			}
		}
		return errors.Join(err, wantFile(ctx, d, a, content), wantListing(ctx, d, []block.Hash{a}))
	}
	wantWritable := func(ctx context.Context, d block.Disk) error {
		u, err := d.Usage(ctx)
		return errors.Join(err, u.ReadOnly, d.Write(ctx, b, content), wantFile(ctx, d, b, content), d.Remove(ctx, b))
	}

	mustRunOnMachine(t, m, func(ctx context.Context, _ rt.Env, d block.Disk) error {
		err := d.Write(ctx, a, content)
		m.SetReadOnly(true)
		return errors.Join(err, wantReadOnly(ctx, d))
	})
	mustRunOnMachine(t, m, func(ctx context.Context, _ rt.Env, d block.Disk) error {
		err := wantReadOnly(ctx, d)
		m.SetReadOnly(false)
		err = errors.Join(err, wantWritable(ctx, d))

		// This time, a write is the first to meet the read-only disk.
		m.SetReadOnly(true)
		if refusal := d.Write(ctx, b, nil); !errors.Is(refusal, block.ErrDiskReadOnly) {
			err = errors.Join(err, fmt.Errorf("first write to a read-only disk: %v", refusal))
		}
		m.SetReadOnly(false)
		return errors.Join(err, wantWritable(ctx, d))
	})
}
