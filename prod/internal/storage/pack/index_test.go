package pack

import (
	"os"
	"sync/atomic"
	"testing"

	"granary/core/store/block"
	"granary/prod/internal/system/durable"
	"granary/sim/testtier"
)

// A store whose index is current opens no pack, and after a crash only those that have changed.
func TestOpenScansOnlyChangedPacks(t *testing.T) {
	f := newFixture(t, Options{SizeMax: 6 * PageSize})
	blocks := f.fill(10)
	f.must(f.Remove(byPath, testHash(0)), f.Close(byPath))
	delete(blocks, testHash(0))
	var scans atomic.Int32
	defer durable.Intercept(func(durable.Op, func() error) error { scans.Add(1); return nil })()
	f.crash()
	f.expect(blocks)
	if scans.Load() != 0 || f.catalog.unsavedSize() != 0 {
		t.Errorf("%d scans and %d bytes of new entries after a restart", scans.Load(), f.catalog.unsavedSize())
	}

	f.must(f.Remove(byPath, testHash(5)))
	delete(blocks, testHash(5))
	f.crash()
	f.expect(blocks)
	if scans.Load() != 1 || f.catalog.unsavedSize() != 0 {
		t.Errorf("%d scans and %d bytes of new entries after a crash", scans.Load(), f.catalog.unsavedSize())
	}
}

// Packs that are restored from a copy without holes count, whatever the newer index says.
func TestRestoredPacks(t *testing.T) {
	f := newFixture(t, Options{})
	blocks := f.fill(5)
	f.must(f.Remove(byPath, testHash(1)))
	delete(blocks, testHash(1))
	path, backup := f.packPaths()[0], f.rawBytes()

	f.must(f.Remove(byPath, testHash(2)))
	f.isHeld = true
	f.must(f.Remove(byPath, testHash(3)), f.Close(byPath))
	f.isHeld = false
	f.must(os.WriteFile(path+".new", backup, 0o600), os.Rename(path+".new", path))
	f.crash()
	f.maintain()
	f.expect(blocks)
}

// The index may say that a block was removed, but that is no reason to erase a record that has appeared since, as when
// a pack is restored or comes from another disk.
func TestRemovalDoesNotCoverRestoredRecord(t *testing.T) {
	f, h := newFixture(t, Options{}), testHash(0)
	f.fill(1)
	path, backup := f.packPaths()[0], f.rawBytes()
	f.restart()
	blocks := map[block.Hash][]byte{h: testContent(1, 100)}
	f.write(h, blocks[h])
	f.maintain()

	f.isHeld = true
	f.must(f.Remove(byPath, h), f.Close(byPath), os.WriteFile(path, backup, 0o600))
	f.isHeld = false
	f.crash()
	f.must(f.eraser.eraseDeferred(t.Context(), byPath))
	f.crash() // before the index has learned anything
	f.maintain()
	f.expect(blocks)
}

// A removed block that has reappeared may be in use again, so an old index must not repeat its removal. The block
// reappears if the index is lost, or replaced by one from before the removal.
func TestOldIndexDoesNotRepeatRemoval(t *testing.T) {
	for _, name := range []string{"lost", "rolled back"} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, Options{})
			blocks := f.fill(1)
			f.maintain()
			earlier, err := os.ReadFile(f.index.path())
			f.must(err)

			f.isHeld = true
			f.must(f.Remove(byPath, testHash(0)), f.Close(byPath), os.Rename(f.index.path(), f.opts.Dir+".old"))
			f.isHeld = false
			if name == "rolled back" {
				f.must(os.WriteFile(f.index.path(), earlier, 0o600))
			}
			f.crash()
			f.expect(blocks)

			f.must(os.Rename(f.opts.Dir+".old", f.index.path()))
			f.crash()
			f.maintain()
			f.expect(blocks)
		})
	}
}

// A scrub may find damaged headers for days, and the index may have a gigabyte.
func TestDamageDoesNotRewriteIndex(t *testing.T) {
	f := newFixture(t, Options{})
	blocks := f.fill(3)
	f.maintain()
	index, err := os.Open(f.index.path())
	f.must(err)
	defer index.Close()

	for n, damage := range [][]byte{make([]byte, HeaderSize), []byte("damage")} {
		at := f.locate(testHash(n))
		f.overwrite(at.Path, at.Offset-HeaderSize, damage)
		f.read(testHash(n))
		f.must(f.Remove(byPath, testHash(n)))
		delete(blocks, testHash(n))
	}
	f.maintain()
	if stat, err := statFile(index); err != nil || stat.Nlink == 0 {
		t.Errorf("the index was replaced: %v", err)
	}
	f.restart()
	f.expect(blocks)
}

// Garbage in a deleted, truncated or zeroed pack has no unreadable page, so nothing has to remember it.
func TestAbsentGarbageIsForgotten(t *testing.T) {
	for name, destroy := range map[string]func(path string) error{
		"deleted":   os.Remove,
		"truncated": func(path string) error { return os.Truncate(path, 0) },
		"zeroed":    func(path string) error { return os.WriteFile(path, make([]byte, 6*PageSize), 0o600) },
	} {
		f := newFixture(t, Options{NoSync: true})
		f.fill(2)
		f.isHeld = true
		f.must(f.Remove(byPath, testHash(0)))
		f.isHeld = false
		f.must(destroy(f.packPaths()[0]), f.Remove(byPath, testHash(1)))
		f.maintain()
		if p := f.catalog.packs[0]; p.records != 0 || len(p.unerased) != 0 {
			t.Errorf("%s: %d records and %d unerased ones remain", name, p.records, len(p.unerased))
		}
	}
}

// A rewrite keeps the entries of unerased garbage, so they must not count as a reason for one.
func TestUnerasedGarbageDoesNotRewriteIndex(t *testing.T) {
	f := newFixture(t, Options{NoSync: true})
	f.fill(1)
	for n := 1; n <= slackMax; n++ {
		h := testHash(n)
		r := record{key: f.catalog.keyOf(h), page: uint32(100 + n), pages: 1}
		f.catalog.add(h, r)
		f.catalog.abandon(h, r)
	}
	f.maintain()
	index, err := os.Open(f.index.path())
	f.must(err)
	defer index.Close()

	f.write(testHash(0), []byte("replaced"))
	f.maintain()
	if stat, err := statFile(index); err != nil || stat.Nlink == 0 {
		t.Errorf("the index was replaced: %v", err)
	}
}

func TestIndexStaysSmall(t *testing.T) {
	testtier.SkipSlow(t)
	f := newFixture(t, Options{NoSync: true})
	blocks := f.fill(2)
	for n := range slackMax / 2 { // each adds three entries
		f.write(testHash(0), blocks[testHash(0)][:1])
		if n%16 == 0 {
			f.maintain()
		}
	}
	if info, err := os.Stat(f.index.path()); err != nil || info.Size() > (slackMax+100)*entrySize {
		t.Errorf("the index is %+v, %v", info, err)
	}
}
