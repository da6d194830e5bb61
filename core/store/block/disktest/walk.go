package disktest

import (
	"context"
	"testing"

	"granary/core/rt"
	"granary/core/store/block"
)

// WalkAll returns the files of a disk in the order of its walk.
func WalkAll(ctx context.Context, d block.Disk) (all []block.Hash, err error) {
	for at := (block.Position{}); ; {
		var page []block.Position
		if page, at, err = d.Walk(ctx, at); err != nil {
			return nil, err
		}
		for _, p := range page {
			all = append(all, p.Hash)
		}
		if at == (block.Position{}) {
			return all, nil
		}
	}
}

// nextFile returns the first file after a position, or the zero position if there is none.
func nextFile(ctx context.Context, d block.Disk, after block.Position) (block.Position, error) {
	for {
		page, next, err := d.Walk(ctx, after)
		if len(page) > 0 {
			return page[0], err
		}
		if err != nil || next == (block.Position{}) {
			return next, err
		}
		after = next
	}
}

// testWalk walks one file at a time, with restarts in between. Meanwhile it removes the files that it has reached,
// and writes others.
func testWalk(t *testing.T, m DiskHarness) {
	const files, stepsPerBoot = 12, 5
	mustRunOnMachine(t, m, func(ctx context.Context, _ rt.Env, d block.Disk) error {
		return diskModel{}.fillDisk(ctx, d, files, func(int) int { return 10 })
	})

	var at block.Position
	seen, steps := map[block.Hash]int{}, 0
	for done := false; !done; {
		mustRunOnMachine(t, m, func(ctx context.Context, _ rt.Env, d block.Disk) (err error) {
			for range stepsPerBoot {
				at, err = nextFile(ctx, d, at)
				done = at == block.Position{}
				if err != nil || done {
					return err
				}
				seen[at.Hash]++
				steps++
				if err := d.Remove(ctx, at.Hash); err != nil {
					return err
				}
				if steps > files {
					continue
				}
				if err := d.Write(ctx, taskPrivateHash(0, steps), testContent(steps, 10)); err != nil {
					return err
				}
			}
			return nil
		})
	}
	for n := range files {
		if got := seen[testHash(n)]; got != 1 {
			t.Errorf("file %d was returned %d times", n, got)
		}
	}
}
