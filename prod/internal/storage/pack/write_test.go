package pack

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"

	"granary/core/store/block"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/powercut"
	"granary/sim/testtier"
)

// If another program deletes or truncates the active pack, its blocks are missing, and later writes are kept.
func TestActivePackIsDestroyed(t *testing.T) {
	for _, destroy := range []func(string) error{os.Remove, func(path string) error { return os.Truncate(path, 0) },
		func(path string) error { return os.RemoveAll(filepath.Dir(path)) }} {
		f := newFixture(t, Options{})
		f.fill(3)
		f.must(destroy(f.packPaths()[0]))
		f.expect(nil)
		if f.read(testHash(0)) != nil {
			t.Error("a destroyed block is readable")
		}
		blocks := f.fill(2)
		f.maintain()
		f.expect(blocks)
		f.crash()
		f.expect(blocks)
	}
}

func TestActivePackIsWriteProtected(t *testing.T) {
	f := newFixture(t, Options{})
	f.fill(1)
	f.must(os.Chmod(f.packPaths()[0], 0o400))
	f.write(testHash(1), nil)
	if paths := f.packPaths(); len(paths) != 2 {
		t.Errorf("the packs are %v, want a second one", paths)
	}
}

func TestNothingFollowsFailedSync(t *testing.T) {
	f := newFixture(t, Options{})
	blocks := f.fill(1)
	failure := errors.New("injected")
	stop := durable.Intercept(func(durable.Op, func() error) error { return failure })
	err := f.Write(byPath, testHash(0), []byte("new"), func() {})
	stop()
	before := f.rawBytes()
	if again := f.Write(byPath, testHash(1), nil, func() {}); !errors.Is(err, failure) || !errors.Is(again, failure) ||
		!bytes.Equal(f.rawBytes(), before) {
		t.Errorf("errors %v and %v, or the pack has changed", err, again)
	}
	f.expect(blocks)
}

func TestSyncRefusedForSpace(t *testing.T) {
	f := newFixture(t, Options{})
	blocks := f.fill(1)
	ended := f.appender.active
	f.must(f.appender.beginAppend(byPath, ended)) // a concurrent write
	stop := durable.Intercept(func(durable.Op, func() error) error { return syscall.EDQUOT })
	err := f.Write(byPath, testHash(0), []byte("refused"), func() {})
	stop()
	concurrent := f.appender.syncAppends(ended)
	if !errors.Is(err, syscall.EDQUOT) || !errors.Is(concurrent, syscall.EDQUOT) {
		t.Errorf("the pending writes returned %v and %v", err, concurrent)
	}
	f.appender.endAppend(ended)

	blocks[testHash(1)] = []byte("later")
	f.write(testHash(1), blocks[testHash(1)])
	if f.locate(testHash(1)).Path == ended.path {
		t.Error("the pack got another record")
	}
	f.expect(blocks)
	f.restart()
	f.expect(blocks)
}

// The records of a batch share one sync, on which all of them depend.
func TestBatchSharesSync(t *testing.T) {
	for _, failure := range []error{nil, syscall.EDQUOT, syscall.EIO} {
		f := newFixture(t, Options{})
		blocks := f.fill(1)
		hashes := []block.Hash{testHash(1), testHash(2), testHash(3)}
		contents := [][]byte{testContent(1, 9000), testContent(2, 100), testContent(3, 9000)}
		syncs := 0
		stop := durable.Intercept(func(_ durable.Op, sync func() error) error {
			syncs++
			return cmp.Or(failure, sync())
		})
		errs := f.WriteAll(byPath, hashes, func(i int) ([]byte, func()) { return contents[i], func() {} })
		stop()

		for i, err := range errs {
			if !errors.Is(err, failure) {
				t.Errorf("record %d: %v, want %v", i, err, failure)
			}
			if err == nil {
				blocks[hashes[i]] = contents[i]
			}
		}
		if failure == nil && syncs != 1 {
			t.Errorf("%d syncs, want 1", syncs)
		}
		f.expect(blocks)
	}
}

// Writes share a sync, even across packs that fill up and beside Maintain and Compact.
func TestConcurrentWrites(t *testing.T) {
	const tasks, each = 8, 30
	f := newFixture(t, Options{SizeMax: 20 * PageSize, HardDisk: true})
	blocks := map[block.Hash][]byte{}
	var wg sync.WaitGroup
	for task := range tasks {
		blocks[testHash(task)] = testContent(each-1, 5000)
		wg.Go(func() {
			for version := range each {
				err := f.Write(byPath, testHash(task), testContent(version, 5000), func() {})
				_, maintainErr := f.Maintain(t.Context(), byPath)
				if err := cmp.Or(err, maintainErr, f.Compact(t.Context(), byPath, anyRoom)); err != nil {
					t.Error(err)
				}
				if got := f.read(testHash(task)); !bytes.Equal(got, testContent(version, 5000)) {
					t.Errorf("read %.20q, want version %d", got, version)
				}
			}
		})
	}
	wg.Wait()
	f.expect(blocks)
	f.crash()
	f.expect(blocks)
}

func TestPowerCutsInPacks(t *testing.T) {
	testtier.SkipSlow(t)
	f, h := newFixture(t, Options{}), testHash(0)
	r := powercut.Record(t, filepath.Dir(f.opts.Dir))

	// allowVersions states which contents the block may have after a power cut, from now until the next call.
	const missing = 0
	allowVersions := func(versions ...int) {
		r.Promise(fmt.Sprint("the block has one of the versions ", versions), func() error {
			after := *f
			for range 2 { // the second time with whatever the first has erased and saved
				after.crash()
				got := after.read(h)
				if !slices.ContainsFunc(versions, func(v int) bool {
					return (v == missing && got == nil) || bytes.Equal(got, testContent(v, 9000))
				}) {
					return fmt.Errorf("it is %.20q, of %d bytes", got, len(got))
				}
				after.maintain()
			}
			return nil
		})
	}

	allowVersions(missing, 1)
	f.write(h, testContent(1, 9000))

	// The process is killed before it has synced a replacement. Open finds that record, and must make it
	// durable.
	allowVersions(1, 2)
	r.Kill(f.packPaths()[0], func() { f.Write(byPath, h, testContent(2, 9000), func() {}) })
	f.crash()
	allowVersions(2)
	f.maintain()

	// A removal follows a replacement at once. It may be lost, but must not bring back the replaced version.
	allowVersions(2, 3)
	f.write(h, testContent(3, 9000))
	allowVersions(3, missing)
	f.must(f.Remove(byPath, h))
	f.maintain()

	// The process is killed before it has synced the hole of a replaced record.
	allowVersions(missing, 4)
	f.write(h, testContent(4, 9000))
	f.restart()
	allowVersions(4, 5)
	f.write(h, testContent(5, 9000))
	f.crash()
	allowVersions(5, missing)
	f.must(f.Remove(byPath, h))
	r.Verify()
}
