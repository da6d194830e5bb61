package pack

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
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

func anyRoom(int64) bool { return true }

// compact runs compaction and maintenance until they have no more work.
func (f *fixture) compact() {
	f.t.Helper()
	for calls := 0; f.NeedsCompaction(); calls++ {
		if calls == 1000 {
			f.t.Fatal("compaction does not end")
		}
		f.must(f.Compact(f.t.Context(), byPath, anyRoom))
	}
	f.maintain()
}

// newSparseFixture returns a store with one pack, in which the first three of eight blocks remain.
func newSparseFixture(t *testing.T, opts Options) (f *fixture, blocks map[block.Hash][]byte, path string) {
	opts.SizeMax = 64 * PageSize
	f = newFixture(t, opts)
	blocks = f.fill(8)
	for n := 3; n < 8; n++ {
		f.must(f.Remove(byPath, testHash(n)))
		delete(blocks, testHash(n))
	}
	f.maintain()
	return f, blocks, f.packPaths()[0]
}

func (f *fixture) expectPack(path string, want bool) {
	f.t.Helper()
	if paths := f.packPaths(); slices.Contains(paths, path) != want {
		f.t.Fatalf("the packs are %v; want %s among them: %t", paths, path, want)
	}
}

func (f *fixture) measurePacks() (apparent, allocated int64) {
	for _, path := range f.packPaths() {
		stat, err := byPath.Stat(path)
		f.must(err)
		apparent, allocated = apparent+stat.Size, allocated+stat.Blocks*512
	}
	return apparent, allocated
}

// A store has ten packs of data. Each month for three years, it receives 30 % more, of which 2 % survive in the place
// of older objects. Without compaction, the packs grow to almost twelve times the data.
func TestYearsOfChurn(t *testing.T) {
	testtier.SkipSlow(t)
	const objectsPerPack, objects = 256, 2560
	f, random := newFixture(t, Options{NoSync: true, SizeMax: objectsPerPack * PageSize}), rand.New(rand.NewPCG(1, 2))
	blocks, next := map[block.Hash][]byte{}, 0
	put := func(count int) (hashes []block.Hash) {
		for ; len(hashes) < count; next++ {
			h := testHash(next)
			hashes, blocks[h] = append(hashes, h), testContent(next, 16)
			f.write(h, blocks[h])
		}
		return hashes
	}

	old, worst := put(objects), 0.0
	for range 36 {
		for _, h := range put(objects * 3 / 10) {
			if i := random.IntN(objects); random.IntN(50) == 0 {
				h, old[i] = old[i], h
			}
			f.must(f.Remove(byPath, h))
			delete(blocks, h)
		}
		f.compact()
		apparent, _ := f.measurePacks()
		worst = max(worst, float64(apparent)/(objects*PageSize))
	}
	t.Logf("the apparent size has reached %.2f times the data", worst)
	if worst > 2.5 {
		t.Error("want at most 2.5")
	}
	f.restart()
	f.expect(blocks)
}

func TestCompactionThreshold(t *testing.T) {
	for holesKeepSpace, want := range map[bool]int{false: 9, true: 3} {
		f := newFixture(t, Options{SizeMax: 64 * PageSize, HolesKeepSpace: holesKeepSpace})
		f.fill(16)
		removed := 0
		for ; removed < 16 && !f.NeedsCompaction(); removed++ {
			f.must(f.Remove(byPath, testHash(removed)))
		}
		if removed != want {
			t.Errorf("HolesKeepSpace %t: compaction starts after %d of 16 removals", holesKeepSpace, removed)
		}
	}
}

func TestCompactionStepIsBounded(t *testing.T) {
	for size, want := range map[int]int{1: compactRecordsMax, compactBytesMax / 2: 2} {
		f := newFixture(t, Options{NoSync: true, SizeMax: 16 << 20, HolesKeepSpace: true})
		f.write(block.Hash{2}, make([]byte, 2<<20))
		for n := range want + 1 {
			f.write(testHash(n), make([]byte, size))
		}
		f.must(f.Remove(byPath, block.Hash{2}))
		syncs := 0
		stop := durable.Intercept(func(durable.Op, func() error) error { syncs++; return nil })
		err := f.Compact(t.Context(), byPath, anyRoom)
		stop()
		if f.catalog.packs[0].liveBytes != offsetOf(header{size: uint32(size)}.pages()) || syncs != 2 || err != nil {
			t.Errorf("%d bytes remain after %d syncs (%v); want one record, and syncs of the directory and the pack",
				f.catalog.packs[0].liveBytes, syncs, err)
		}
	}
}

func TestCompactionWaits(t *testing.T) {
	for _, obstacle := range []string{"hold", "full disk", "hard link", "unscanned pack"} {
		t.Run(obstacle, func(t *testing.T) {
			f, blocks, path := newSparseFixture(t, Options{})
			before, other := f.rawBytes(), f.opts.Dir+".link"
			switch obstacle {
			case "hold":
				f.isHeld = true
			case "hard link":
				f.must(os.Link(path, other))
			case "unscanned pack":
				other = filepath.Join(f.opts.Dir, formatName(2, make([]byte, secretSize)))
				f.must(os.Symlink(other, other))
				f.restart()
			}
			f.must(f.Compact(t.Context(), byPath, func(int64) bool { return obstacle != "full disk" }))
			f.isHeld = false
			f.must(os.RemoveAll(other))
			if !bytes.Equal(f.rawBytes(), before) {
				t.Error("the packs have changed")
			}

			if obstacle == "hard link" {
				f.restart()
			}
			f.maintain()
			f.compact()
			f.expect(blocks)
			f.expectPack(path, false)
		})
	}
}

func TestCompactionKeepsDamagedRecord(t *testing.T) {
	for part, offset := range map[string]int64{"header": -30, "content": 0} {
		var reported []block.Hash
		f, blocks, path := newSparseFixture(t, Options{OnDamage: func(h block.Hash) { reported = append(reported, h) }})
		h := testHash(1)
		f.overwrite(path, f.locate(h).Offset+offset, []byte("damage"))
		f.compact()
		raw, _ := os.ReadFile(path)
		if !bytes.Contains(raw, blocks[h][8:]) || bytes.Contains(raw, testContent(2, 16)) {
			t.Errorf("damaged %s: want that record in the old pack, and no other", part)
		}
		f.catalog.packs[0].unmovableBytes = 0 // causes another attempt
		f.compact()
		if !slices.Equal(reported, []block.Hash{h}) {
			t.Errorf("damaged %s: reported %.4v", part, reported)
		}

		f.write(h, blocks[h])
		f.compact()
		f.expect(blocks)
		f.expectPack(path, part == "header")
	}
}

func TestCompactionSyncRefusedForSpace(t *testing.T) {
	f, blocks, path := newSparseFixture(t, Options{})
	f.restart()
	f.write(testHash(0), blocks[testHash(0)]) // creates the next pack
	stop := durable.Intercept(func(durable.Op, func() error) error { return syscall.ENOSPC })
	err := f.Compact(t.Context(), byPath, anyRoom)
	stop()
	if !errors.Is(err, syscall.ENOSPC) || f.locate(testHash(1)).Path != path || f.locate(testHash(2)).Path != path {
		t.Errorf("the error is %v, or a copy remains", err)
	}
	f.expect(blocks)
	f.compact()
	f.expectPack(path, false)
	f.crash()
	f.expect(blocks)
}

// A block is removed and another replaced, either while they are queued or while their copies are being synced.
func TestChangesDuringCompaction(t *testing.T) {
	for _, isCopied := range []bool{false, true} {
		f, blocks, _ := newSparseFixture(t, Options{})
		f.restart()
		f.write(testHash(2), blocks[testHash(2)]) // creates the next pack
		delete(blocks, testHash(0))
		blocks[testHash(1)] = []byte("new")
		var changes sync.WaitGroup
		var removeErr, writeErr error
		change := sync.OnceFunc(func() {
			if _, isLocked := f.keyLocks.held.Load(f.catalog.keyOf(testHash(0))); isLocked != isCopied {
				t.Errorf("copied: %t, but locked: %t", isCopied, isLocked)
			}
			changes.Go(func() { removeErr = f.Remove(byPath, testHash(0)) })
			changes.Go(func() { writeErr = f.Write(byPath, testHash(1), []byte("new"), func() {}) })
		})
		f.Store.opts.RunSync = func(sync func() error) error { change(); return sync() }
		if !isCopied {
			f.compactor.queueSparsestPack()
			f.isHeld = true // so that the dead records stay readable
			change()
			changes.Wait()
			f.isHeld = false
		}
		f.must(f.Compact(t.Context(), byPath, anyRoom))
		changes.Wait()
		f.must(removeErr, writeErr)
		f.compact()
		f.expect(blocks)
		f.must(os.Remove(f.index.path()))
		f.crash()
		f.expect(blocks)
	}
}

func TestChangesLockTheirBlock(t *testing.T) {
	f, _, _ := newSparseFixture(t, Options{})
	h, locked := testHash(0), 0
	f.Store.opts.IsHeld = func() bool { // each change asks this before it erases
		if _, ok := f.keyLocks.held.Load(f.catalog.keyOf(h)); ok {
			locked++
		}
		return false
	}
	f.write(h, nil)
	f.maintain()
	f.must(f.Remove(byPath, h))
	if locked != 2 {
		t.Errorf("%d of 2 changes have locked their block", locked)
	}
}

// A replaced record stays live if its pack cannot be opened at that moment.
func TestCompactionSkipsSupersededRecord(t *testing.T) {
	f, blocks, path := newSparseFixture(t, Options{})
	blocks[testHash(0)] = []byte("new")
	f.must(os.Rename(path, path+".away"), os.Symlink(path, path))
	f.write(testHash(0), blocks[testHash(0)])
	f.must(os.Rename(path+".away", path))
	f.compact()
	f.restart()
	f.expect(blocks)
}

func TestReadAndListDuringCompaction(t *testing.T) {
	f, blocks, path := newSparseFixture(t, Options{})
	h, compact := testHash(1), sync.OnceFunc(f.compact)
	records := f.catalog.lookUp(h)
	var got []byte
	f.must(f.Read(t.Context(), byPath, h, func(r io.Reader, _ int64) (err error) {
		compact()
		got, err = io.ReadAll(r)
		return err
	}))
	f.expectPack(path, false)
	listed := f.lister.listRecords(byPath, records, h[0])
	if !bytes.Equal(got, blocks[h]) || !slices.Contains(listed, h) {
		t.Errorf("read %.20q, and listed %.4v", got, listed)
	}
}

// Old blocks are safe even with NoSync, and if the process is killed between a copy and its sync.
func TestPowerCutsInCompaction(t *testing.T) {
	testtier.SkipSlow(t)
	for _, noSync := range []bool{false, true} {
		t.Run(fmt.Sprint("NoSync=", noSync), func(t *testing.T) {
			f, blocks, path := newSparseFixture(t, Options{NoSync: noSync})
			r := powercut.Record(t, filepath.Dir(f.opts.Dir))
			r.Promise("the blocks are unchanged", func() (err error) {
				after := *f
				for range 2 { // the second time after the compaction has been completed
					after.crash()
					for n := range 8 {
						if got := after.read(testHash(n)); !bytes.Equal(got, blocks[testHash(n)]) {
							err = cmp.Or(err, fmt.Errorf("block %d is %.20q", n, got))
						}
					}
					after.compact()
				}
				return err
			})

			moveOne := func() error {
				calls := 0
				return f.Compact(t.Context(), byPath, func(int64) bool { calls++; return calls == 1 })
			}
			f.must(moveOne())
			r.Kill(f.appender.active.path, func() { moveOne() })
			f.crash()
			f.maintain()
			f.compact()
			f.expectPack(path, false)
			r.Verify()
		})
	}
}

func TestLossIsReportedOnce(t *testing.T) {
	truncate := func(path string) error { return os.Truncate(path, PageSize) }
	keep := func(string) error { return nil }
	for name, use := range map[string]func(*fixture){
		"read":    func(f *fixture) { f.read(testHash(2)) },
		"write":   func(f *fixture) { f.write(testHash(9), nil) },
		"remove":  func(f *fixture) { f.must(f.Remove(byPath, testHash(2))) },
		"compact": func(f *fixture) { f.compact() },
	} {
		for fault, apply := range map[string]func(string) error{"gone": os.Remove, "short": truncate, "whole": keep} {
			f, _, path := newSparseFixture(t, Options{})
			f.must(apply(path))
			use(f)
			first := f.TakeLoss()
			f.read(testHash(1))
			if again := f.TakeLoss(); first != (fault != "whole") || again {
				t.Errorf("%s, %s pack: reported %t, then %t", name, fault, first, again)
			}
		}
	}
}
