package pack

import (
	"bytes"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"granary/core/store/block"
)

// Damage that looks like an interrupted write or erasure is kept until its block is written or removed.
func TestQuarantine(t *testing.T) {
	h := testHash(2)
	for name, damage := range map[string]func(*fixture, Location){
		"found by a scan": func(f *fixture, at Location) {
			f.overwrite(at.Path, at.Offset, []byte("x"))
			f.must(os.Remove(f.index.path()))
		},
		"found by a read": func(f *fixture, at Location) { f.overwrite(at.Path, at.Offset+8000, make([]byte, 2000)) },
		"truncated":       func(f *fixture, at Location) { f.must(os.Truncate(at.Path, at.Offset+5000)) },
	} {
		for _, isRepaired := range []bool{false, true} {
			f, blocks, path := newSparseFixture(t, Options{})
			damage(f, f.locate(h))
			delete(blocks, h)
			for range 2 {
				f.restart()
				got := f.read(h)
				f.compact()
				if got != nil || !f.IsQuarantined(h) || !bytes.Contains(f.rawBytes(), testContent(2, 4000)) {
					t.Fatalf("%s: the record is visible, or was not kept", name)
				}
			}

			if isRepaired {
				blocks[h] = []byte("repaired")
				f.write(h, blocks[h])
			} else {
				f.must(f.Remove(byPath, h))
			}
			f.compact()
			f.expect(blocks)
			f.expectPack(path, name == "truncated") // which has made it dense
			if f.IsQuarantined(h) || bytes.Contains(f.rawBytes(), testContent(2, 16)) {
				t.Errorf("%s: the record remains", name)
			}
		}
	}
}

// A scan restores the holes of a copy, unless that has other links or has lost its name.
func TestScanPunchesZeros(t *testing.T) {
	for _, kind := range []string{"plain", "linked", "renamed"} {
		f, blocks, path := newSparseFixture(t, Options{})
		apparent, sparse := f.measurePacks()
		if sparse >= apparent {
			t.Skip("the file system has no holes")
		}
		raw := f.rawBytes()
		f.must(os.WriteFile(path+".new", raw, 0o600), os.Rename(path+".new", path))
		switch kind {
		case "linked":
			f.must(os.Link(path, f.opts.Dir+".link"))
		case "renamed":
			f.must(os.Rename(path, filepath.Join(f.opts.Dir, formatName(1, make([]byte, secretSize)))))
			blocks = nil
		}
		f.crash()
		f.expect(blocks)
		_, allocated := f.measurePacks()
		if (allocated <= sparse) != (kind == "plain") || !bytes.Equal(f.rawBytes(), raw) {
			t.Errorf("%s: %d of %d bytes are allocated, or the content has changed", kind, allocated, apparent)
		}
	}
}

// The store neither uses nor changes a pack that has lost its name, but finds its records for a salvage. Imitated
// headers in an upload, which a damaged header exposes, hide none of them.
func TestPackWithoutName(t *testing.T) {
	for _, name := range []string{"#12", formatName(1, make([]byte, secretSize))} {
		f, _, path := newSparseFixture(t, Options{})
		upload := make([]byte, 3*PageSize)
		forged := header{hash: testHash(0), size: 1, checksum: crc32.Checksum([]byte{0}, castagnoli)}
		copy(upload[PageSize-HeaderSize:], forged.encode("", 0))
		forged.size = 3 * PageSize
		copy(upload[2*PageSize-HeaderSize:], forged.encode("", 0))
		f.write(testHash(8), upload)
		f.write(testHash(9), testContent(9, 9000))
		f.overwrite(path, f.locate(testHash(8)).Offset-HeaderSize, []byte("damage"))
		before, renamed := f.rawBytes(), filepath.Join(f.opts.Dir, name)
		f.must(f.Close(byPath), os.Rename(path, renamed))

		f.crash()
		blocks := f.fill(1)
		f.must(f.Remove(byPath, testHash(1)))
		f.compact()
		f.restart()
		f.expect(blocks)
		if now, err := os.ReadFile(renamed); !bytes.Equal(now, before) {
			t.Errorf("%s has changed: %v", name, err)
		}

		all, err := f.LocateUnnamed(byPath)
		var got []block.Hash
		for _, at := range all {
			got = append(got, at.Hash)
		}
		want := []block.Hash{testHash(0), testHash(1), testHash(2), testHash(0), testHash(9)}
		if !slices.Equal(got, want) || err != nil {
			t.Errorf("%s has %.4v, want %.4v: %v", name, got, want, err)
		}
	}
}

// The blocks of a pack that cannot be opened count as missing until they are written again.
func TestUnscannedPackStoresNothing(t *testing.T) {
	f := newFixture(t, Options{})
	f.fill(1)
	f.restart()
	path, h := f.packPaths()[0], testHash(0)
	f.must(os.Remove(path), os.Symlink(path, path))
	f.restart()
	if !f.MayHave(h) || len(f.OmitStored(byPath, h[0], []block.Hash{h})) != 1 {
		t.Error("the block must be indexed, but not count as stored")
	}
	f.write(h, []byte("repaired"))
	if len(f.OmitStored(byPath, h[0], []block.Hash{h})) != 0 {
		t.Error("the block is missing after its repair")
	}
}

// A pack with a bad inode is not accessed between rescans, so only a rescan notices its deletion.
func TestRescanBacksOff(t *testing.T) {
	f := newFixture(t, Options{})
	f.fill(1)
	path := f.packPaths()[0]
	f.must(os.Remove(path), os.Symlink(path, path))
	f.crash()
	p := f.catalog.packs[0]
	p.scanErr, p.rescanDelay = syscall.EIO, time.Hour
	f.must(f.RetryScans(byPath), os.Remove(path), f.RetryScans(byPath))
	if f.ScanError(byPath) == nil {
		t.Error("the pack was accessed during the delay")
	}
	if _, err := f.catalog.openPack(byPath, record{slot: p.slot}, os.O_RDONLY); err != syscall.EIO {
		t.Errorf("the pack was opened for a record during the delay: %v", err)
	}
	p.rescanAt = p.rescanAt.Add(-rescanBackoff.Max)
	f.must(f.RetryScans(byPath), f.ScanError(byPath))
}

// A long scan must not be mistaken for a hang.
func TestScanReportsProgress(t *testing.T) {
	f, steps := newFixture(t, Options{}), 0
	f.fill(20)
	f.must(os.RemoveAll(f.index.path()))
	_, err := Open(byPath, Options{Dir: filepath.Dir(f.index.path()), ReadOnly: true, OnProgress: func() { steps++ }})
	if err != nil || steps < 20 {
		t.Errorf("%d steps for 20 records: %v", steps, err)
	}
}

// failingReader fails the reads of the pages for which isFailing holds.
type failingReader struct {
	io.ReaderAt
	isFailing func(offset int64) bool
}

func (r failingReader) ReadAt(b []byte, offset int64) (int, error) {
	if r.isFailing(offset) {
		return 0, syscall.EIO
	}
	return r.ReaderAt.ReadAt(b, offset)
}

// A record whose header a scan cannot read does not count as absent, and appears without a restart once the drive
// works. The other records of its pack are served meanwhile.
func TestScanOutlastsReadErrors(t *testing.T) {
	badOffset := int64(-1)
	f := newFixture(t, Options{newScanReader: func(file *os.File) io.ReaderAt {
		return failingReader{file, func(offset int64) bool { return offset == badOffset }}
	}})
	blocks := f.fill(3)
	hidden, served := testHash(1), testHash(2)
	badOffset = f.locate(hidden).Offset - HeaderSize
	f.must(os.RemoveAll(f.index.path()))
	f.crash()

	for range 2 {
		f.must(f.RetryScans(byPath))
		f.maintain()
		if f.ScanError(byPath) == nil || f.CheckListing(byPath, hidden[0], f.List(byPath, hidden[0])) == nil {
			t.Error("the block with the unreadable header counts as absent")
		}
		if f.read(served) == nil || len(f.OmitStored(byPath, served[0], []block.Hash{served})) > 0 {
			t.Error("another block of the pack is missing")
		}
		f.restart()
	}

	badOffset = -1
	f.must(f.RetryScans(byPath), f.ScanError(byPath))
	f.expect(blocks)
	f.restart()
	f.expect(blocks)
}

// The unreadable pages of a removed or replaced record hide no block, also after a rewrite of the index.
// Those of an unknown record next to it still do.
func TestUnreadableGarbageHidesNothing(t *testing.T) {
	h := testHash(1)
	for _, event := range []string{"replaced", "removed", "removed during a hold"} {
		var bad span
		isBad := func(at int64) bool { return offsetOf(bad.from) <= at && at < offsetOf(bad.to) }
		f := newFixture(t, Options{
			NoSync:        true,
			newScanReader: func(file *os.File) io.ReaderAt { return failingReader{file, isBad} },
		})
		blocks := f.fill(3)
		at := f.locate(h)
		if event == "removed during a hold" {
			f.isHeld = true
			f.must(f.Remove(byPath, h))
			f.isHeld = false
		}

		// Only the reads of a scan can be made to fail. The others treat a damaged header like an unreadable
		// one.
		f.overwrite(at.Path, at.Offset-HeaderSize, []byte("damage"))
		bad = span{3, 5}
		delete(blocks, h)
		if event == "replaced" {
			blocks[h] = []byte("repaired")
			f.write(h, blocks[h])
		} else {
			f.must(f.Remove(byPath, h))
		}

		for range 3 {
			f.catalog.indexIsStale = true
			f.maintain()
			f.restart()
			if err := f.ScanError(byPath); err != nil {
				t.Errorf("%s: the pack counts as unscanned: %v", event, err)
			}
			if f.catalog.indexIsStale {
				t.Errorf("%s: the start causes a rewrite of the index", event)
			}
			f.expect(blocks)
		}

		salvage := f.opts
		salvage.ReadOnly, salvage.IncludeRemoved = true, true
		s, err := Open(byPath, salvage)
		f.must(err)
		if s.ScanError(byPath) == nil {
			t.Errorf("%s: the record counts as absent in a salvage", event)
		}

		// The index loses the next record, whose header becomes unreadable too.
		f.catalog.forget(nil, f.catalog.lookUp(testHash(2))[0])
		f.catalog.indexIsStale = true
		bad = span{3, 7}
		f.restart()
		if got := f.catalog.packs[0].unread; f.ScanError(byPath) == nil || !slices.Equal(got, []span{{6, 7}}) {
			t.Errorf("%s: the pages %v count as unread, want only page 6", event, got)
		}
	}
}
