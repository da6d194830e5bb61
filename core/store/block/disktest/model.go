package disktest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"granary/core/rt"
	"granary/core/store/block"
)

// diskOp is one Disk call in a test plan. Plans are generated before they run, so that a failing plan can be
// shrunk.
type diskOp struct {
	Kind string // write, read, remove, list; in crash tests also batch, which writes three files
	File int    // index of the hash; for a list, of a hash in the shard
	Size int    // bytes for a write
}

// fileCount is the number of distinct hashes that plans use.
const fileCount = 9

// drawPlan generates a random plan of up to n calls of the given kinds.
func drawPlan(t *rapid.T, n int, kinds ...string) []diskOp {
	one := rapid.Custom(func(t *rapid.T) diskOp {
		o := diskOp{
			Kind: rapid.SampledFrom(kinds).Draw(t, "kind"),
			File: rapid.IntRange(0, fileCount-1).Draw(t, "file"),
		}
		if o.Kind == "write" || o.Kind == "batch" {
			o.Size = rapid.SampledFrom([]int{0, 1, 100, 4095, 4096, 4097, 9000}).Draw(t, "size")
		}
		return o
	})
	return rapid.SliceOfN(one, 1, n).Draw(t, "plan")
}

// diskModel is an in-memory reference model of a disk.
type diskModel map[block.Hash][]byte

func (m diskModel) list() []block.Hash { return slices.SortedFunc(maps.Keys(m), block.Hash.Compare) }

// fillDisk writes the first count hashes of the suite, with the given sizes, and adds them to the model.
func (m diskModel) fillDisk(ctx context.Context, d block.Disk, count int, size func(n int) int) (err error) {
	for n := range count {
		m[testHash(n)] = testContent(n, size(n))
		err = errors.Join(err, d.Write(ctx, testHash(n), m[testHash(n)]))
	}
	return err
}

// checkDisk returns an error unless the disk has exactly the files of the model.
func (m diskModel) checkDisk(ctx context.Context, d block.Disk) error {
	for _, h := range m.list() {
		if err := wantFile(ctx, d, h, m[h]); err != nil {
			return err
		}
	}
	return wantListing(ctx, d, m.list())
}

// runPlan runs a plan on both the disk and the model and compares the results. file maps the plan's file
// indexes to hashes.
func runPlan(ctx context.Context, d block.Disk, w diskModel, plan []diskOp, file func(int) block.Hash) error {
	for i, o := range plan {
		if err := runOp(ctx, d, w, i, o, file(o.File)); err != nil {
			return fmt.Errorf("call %d, %+v: %w", i, o, err)
		}
	}
	return nil
}

func runOp(ctx context.Context, d block.Disk, w diskModel, i int, o diskOp, h block.Hash) error {
	switch o.Kind {
	case "write":
		w[h] = testContent(i, o.Size)
		return d.Write(ctx, h, w[h])
	case "remove":
		delete(w, h)
		return d.Remove(ctx, h)
	case "list":
		got, err := d.List(ctx, h[0])
		expected := slices.DeleteFunc(w.list(), func(other block.Hash) bool { return other[0] != h[0] })
		if err != nil || !slices.Equal(got, expected) {
			return fmt.Errorf("listed %v, error %v; want %v", got, err, expected)
		}
		return nil
	}
	return wantFile(ctx, d, h, w[h])
}

func testAgainstModel(t *testing.T, m DiskHarness) {
	rapid.Check(t, func(t *rapid.T) {
		plan := drawPlan(t, 25, "write", "write", "read", "read", "remove", "list")
		mustRunOnMachine(t, m, func(ctx context.Context, _ rt.Env, d block.Disk) error {
			if err := removeAll(ctx, d); err != nil {
				return err
			}
			w := diskModel{}
			if err := runPlan(ctx, d, w, plan, testHash); err != nil {
				return err
			}
			return w.checkDisk(ctx, d)
		})
	})
}

// testConcurrent runs several plans concurrently, each on its own hashes in shared directories.
func testConcurrent(t *testing.T, m DiskHarness) {
	const tasks = 5
	rapid.Check(t, func(t *rapid.T) {
		var plans [tasks][]diskOp
		for i := range plans {
			plans[i] = drawPlan(t, 6, "write", "write", "read", "remove")
		}

		mustRunOnMachine(t, m, func(ctx context.Context, env rt.Env, d block.Disk) error {
			if err := removeAll(ctx, d); err != nil {
				return err
			}
			var models [tasks]diskModel
			g := rt.NewGroup(env, ctx)
			for i, plan := range plans {
				models[i] = diskModel{}
				g.Go("plan", func(ctx context.Context) error {
					return runPlan(ctx, d, models[i], plan, func(n int) block.Hash { return taskPrivateHash(i, n) })
				})
			}
			if err := g.Wait(); err != nil {
				return err
			}
			all := diskModel{}
			for _, w := range models {
				maps.Copy(all, w)
			}
			return all.checkDisk(ctx, d)
		})
	})
}

// taskPrivateHash returns a hash that no other task uses, in a directory that all tasks share.
func taskPrivateHash(task, n int) block.Hash {
	h := testHash(n)
	h[15] = byte(task) + 1
	return h
}
