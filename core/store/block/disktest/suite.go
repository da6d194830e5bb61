// Package disktest is the conformance suite for [block.Disk]. It checks the guarantees that the block store
// relies on, with the same tests for the simulated disk and the real one.
//
// This package is not public API, and may change at any time.
package disktest

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
)

// DiskTask is a function that runs on a node with an open disk. ctx ends when the node stops.
type DiskTask func(ctx context.Context, env rt.Env, d block.Disk)

// DiskHarness is a disk that persists across node restarts, with the hooks through which the suite drives it. A
// nil hook means that the implementation does not support it, and the tests that need it are skipped.
type DiskHarness struct {
	// Run boots a node on the disk, runs f to completion as one of its tasks, and shuts the node down
	// cleanly.
	Run func(f DiskTask)
	// Crash is like Run, but kills the node at its nth crash point, counting from 0, either while the disk is
	// being opened or during f. Data that was not durable is lost. Crash reports whether f was interrupted,
	// which is false for all sufficiently large n.
	Crash func(n int, f DiskTask) bool
	// Fill makes the disk so full, from the next boot on, that every non-empty Write fails.
	Fill func()
	// SetReadOnly makes the disk read-only or writable, with immediate effect.
	SetReadOnly func(on bool)
	// FailSync makes the nth sync issued by Write calls fail, counting from 0 and only during the next boot.
	FailSync func(n int)
}

// crashPointsMax limits the number of crash points tried for one script.
const crashPointsMax = 20_000

// Run runs the suite. open returns a new machine with an empty disk.
func Run(t *testing.T, open func(t *testing.T) DiskHarness) {
	run := func(name string, test func(*testing.T, DiskHarness), isSupported bool) {
		if isSupported {
			t.Run(name, func(t *testing.T) { test(t, open(t)) })
		}
	}
	hooks := open(t)
	run("Basics", testBasics, true)
	run("NoAlias", testNoBufferAliasing, true)
	run("EndedContext", testEndedContext, true)
	run("List", testList, true)
	run("Walk", testWalk, true)
	run("Usage", testUsage, true)
	run("Reopen", testReopen, true)
	run("Model", testAgainstModel, true)
	run("Concurrent", testConcurrent, true)
	run("Full", testFullDisk, hooks.Fill != nil)
	run("FullBatch", testBatchOnFullDisk, hooks.Fill != nil)
	run("ReadOnly", testReadOnlyDisk, hooks.SetReadOnly != nil)
	run("FailedSync", testFailedSync, hooks.FailSync != nil)
	run("Crash", testCrash, hooks.Crash != nil)
	run("CrashRandom", testCrashRandom, hooks.Crash != nil)
}

// mustRunOnMachine runs f on m and fails t if f returns an error. The assertion is made outside the task, which may
// run as a coroutine.
func mustRunOnMachine(t rapid.TB, m DiskHarness, f func(ctx context.Context, env rt.Env, d block.Disk) error) {
	t.Helper()
	err := errors.New("the task did not end")
	m.Run(func(ctx context.Context, env rt.Env, d block.Disk) { err = f(ctx, env, d) })
	if err != nil {
		t.Fatal(err)
	}
}

// testHash returns the suite's nth hash. Some hashes share their leading bytes, and the first two are the
// lowest and highest listable hashes.
func testHash(n int) block.Hash {
	var h block.Hash
	switch {
	case n == 0:
		h[31] = 1
	case n == 1:
		for i := range h {
			h[i] = 0xff
		}
	default:
		h[0] = byte(n / 3)
		h[1] = byte(n % 3)
		h[31] = byte(n)
	}
	return h
}

// testContent returns size pseudo-random bytes seeded by id, so that any fragment identifies its id.
func testContent(id, size int) []byte {
	data := make([]byte, size)
	x := uint32(id)*2654435761 + 12345
	for i := range data {
		x = x*1664525 + 1013904223
		data[i] = byte(x >> 24)
	}
	return data
}

// wantFile returns an error unless the file stored under h equals data. A nil data means that the file must
// not exist.
func wantFile(ctx context.Context, d block.Disk, h block.Hash, data []byte) error {
	const prefix = "kept"
	got, err := d.Read(ctx, h, []byte(prefix))
	if len(got) < len(prefix) || string(got[:len(prefix)]) != prefix {
		return fmt.Errorf("read %s: dst was not kept", shortHash(h))
	}
	got = got[len(prefix):]
	switch {
	case data == nil && errors.Is(err, block.ErrNotFound) && len(got) == 0:
		return nil
	case data == nil:
		return fmt.Errorf("read %s: %d bytes, error %v; want ErrNotFound", shortHash(h), len(got), err)
	case err != nil:
		return fmt.Errorf("read %s: %w", shortHash(h), err)
	case string(got) != string(data):
		return fmt.Errorf("read %s: wrong content of %d bytes, want %d bytes", shortHash(h), len(got), len(data))
	}
	return nil
}

func shortHash(h block.Hash) string { return h.String()[:4] + ".." + h.String()[60:] }

// ListAll returns the files of all shards of a disk.
func ListAll(ctx context.Context, d block.Disk) (all []block.Hash, err error) {
	for shard := range local.Shards {
		files, err := d.List(ctx, byte(shard))
		if err != nil {
			return nil, err
		}
		all = append(all, files...)
	}
	return all, nil
}

// removeAll removes every file from the disk.
func removeAll(ctx context.Context, d block.Disk) error {
	files, err := ListAll(ctx, d)
	for _, h := range files {
		if err := d.Remove(ctx, h); err != nil {
			return err
		}
	}
	return err
}
