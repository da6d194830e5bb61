package pack

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"granary/core/store/block"
	"granary/prod/internal/durable"
	"granary/prod/internal/powercut"
	"granary/sim/testtier"
)

var byPath durable.Dir

// fixture is a store that can be restarted.
type fixture struct {
	*Store
	t      testing.TB
	opts   Options
	isHeld bool
}

func newFixture(t testing.TB, opts Options) *fixture {
	f := &fixture{t: t, opts: opts}
	f.opts.Dir = filepath.Join(powercut.TempDir(t), "packs")
	f.opts.IsHeld = func() bool { return f.isHeld }
	f.crash()
	return f
}

func (f *fixture) must(errs ...error) {
	f.t.Helper()
	if err := errors.Join(errs...); err != nil {
		f.t.Fatal(err)
	}
}

// crash opens the store again, as after the process was killed.
func (f *fixture) crash() {
	s, err := Open(byPath, f.opts)
	f.must(err)
	f.Store = s
}

func (f *fixture) restart() {
	f.must(f.Close(byPath))
	f.crash()
}

func (f *fixture) write(h block.Hash, content []byte) {
	f.t.Helper()
	f.must(f.Write(byPath, h, content, func() {}))
}

func (f *fixture) maintain() {
	f.t.Helper()
	if !f.NeedsMaintenance() { // like a node, so that a test fails if this overlooks its work
		return
	}
	f.must(f.RetryScans(byPath))
	for more := true; more; {
		var err error
		more, err = f.Maintain(f.t.Context(), byPath)
		f.must(err)
	}
}

// read returns nil for a missing block.
func (f *fixture) read(h block.Hash) (got []byte) {
	f.t.Helper()
	err := f.Read(f.t.Context(), byPath, h, func(r io.Reader, _ int64) (err error) {
		got, err = io.ReadAll(r)
		return err
	})
	if errors.Is(err, block.ErrNotFound) {
		return nil
	}
	f.must(err)
	return got
}

// expect checks Read, List and Walk. The hashes must begin with 0 or 1.
func (f *fixture) expect(want map[block.Hash][]byte) {
	f.t.Helper()
	listed := append(f.List(byPath, 0), f.List(byPath, 1)...)
	var walked []block.Hash
	for page := f.Walk(byPath, Position{}); page != nil; page = f.Walk(byPath, page[len(page)-1]) {
		for _, at := range page {
			walked = append(walked, at.Hash)
		}
	}
	hashes := slices.SortedFunc(maps.Keys(want), block.Hash.Compare)
	for _, got := range [][]block.Hash{listed, walked} {
		slices.SortFunc(got, block.Hash.Compare)
		if !slices.Equal(got, hashes) {
			f.t.Fatalf("found the blocks %.4v, want %.4v", got, hashes)
		}
	}
	for h, content := range want {
		if got := f.read(h); !bytes.Equal(got, content) {
			f.t.Fatalf("block %.4v is %.20q, want %.20q", h, got, content)
		}
	}
}

func (f *fixture) packPaths() []string {
	paths, _ := filepath.Glob(filepath.Join(f.opts.Dir, "*.pack"))
	return paths
}

// rawBytes returns the content of all packs.
func (f *fixture) rawBytes() (all []byte) {
	for _, path := range f.packPaths() {
		raw, err := os.ReadFile(path)
		f.must(err)
		all = append(all, raw...)
	}
	return all
}

// locate returns the newest record of a block.
func (f *fixture) locate(h block.Hash) (found Location) {
	all, err := Locate(f.opts.Dir)
	f.must(err)
	for _, at := range all {
		if at.Hash == h {
			found = at
		}
	}
	return found
}

func (f *fixture) overwrite(path string, offset int64, raw []byte) {
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	f.must(err)
	_, err = file.WriteAt(raw, offset)
	f.must(err, file.Close())
}

// fill writes blocks of three pages each.
func (f *fixture) fill(count int) map[block.Hash][]byte {
	blocks := map[block.Hash][]byte{}
	for n := range count {
		blocks[testHash(n)] = testContent(n, 9000)
		f.write(testHash(n), blocks[testHash(n)])
	}
	return blocks
}

func testHash(n int) block.Hash { return block.Hash{byte(n % 2), byte(n), byte(n >> 8)} }

// testContent returns content in which any 16 bytes reveal the version.
func testContent(version, size int) []byte {
	return bytes.Repeat(fmt.Appendf(nil, "<%06d>", version), size/8+1)[:size]
}

// modelTest compares a store with a map.
type modelTest struct {
	*fixture
	random  *rand.Rand
	blocks  map[block.Hash][]byte
	removed map[block.Hash][]byte // the last content of the blocks that a crash may bring back
	links   string
	indexes [][]byte // earlier states of the index
}

// TestAgainstMap runs random operations with tiny packs and colliding keys, between crashes, holds, hard links and
// every kind of damage to the index.
func TestAgainstMap(t *testing.T) {
	for seed := range uint64(testtier.Repetitions(2, 300)) {
		opts := Options{SizeMax: 5 * PageSize, keyMask: 3, walkPageMax: 3, HardDisk: seed%2 == 0}
		if seed%2 == 1 { // other operations then come between the steps of the maintenance
			opts.phaseTimeMax, opts.unsyncedPacksMax, opts.rewriteStepSize = -1, 1, 16*entrySize
		}
		m := &modelTest{fixture: newFixture(t, opts), random: rand.New(rand.NewPCG(seed, 0)),
			blocks: map[block.Hash][]byte{}, removed: map[block.Hash][]byte{}}
		m.links = m.opts.Dir + ".links"
		for version := range 250 {
			m.runStep(version)
			m.expect(m.blocks)
		}

		// Once nothing defers the erasures, the packs have the content of the blocks and nothing else.
		m.isHeld = false
		m.must(os.RemoveAll(m.links))
		m.maintain()
		if all, _ := Locate(m.opts.Dir); len(all) != len(m.blocks) {
			t.Fatalf("seed %d: %d records for %d blocks", seed, len(all), len(m.blocks))
		}
		for h := range m.blocks {
			m.must(m.Remove(byPath, h))
		}
		m.restart()
		m.maintain()
		if left := m.packPaths(); len(left) > 0 {
			t.Fatalf("seed %d: packs remain: %v", seed, left)
		}
	}
}

func (m *modelTest) runStep(version int) {
	h := testHash(m.random.IntN(12))
	switch n := m.random.IntN(100); {
	case n < 45:
		sizes := []int{1, PageSize - HeaderSize - 1, PageSize - HeaderSize, 9000}
		m.blocks[h] = testContent(version, sizes[m.random.IntN(len(sizes))])
		m.write(h, m.blocks[h])
		delete(m.removed, h)
	case n < 65:
		if m.blocks[h] != nil {
			m.removed[h] = m.blocks[h]
		}
		delete(m.blocks, h)
		m.must(m.Remove(byPath, h))
	case n < 70:
		m.must(m.Compact(m.t.Context(), byPath, anyRoom))
	case n < 75:
		m.maintain()
		raw, _ := os.ReadFile(m.indexPath())
		m.indexes = append(m.indexes, raw)
	case n < 79:
		m.isHeld = !m.isHeld
	case n < 82:
		m.must(os.RemoveAll(m.links), os.Mkdir(m.links, 0o700))
		for _, path := range append(m.packPaths(), m.indexPath()) {
			if m.random.IntN(3) == 0 {
				os.Link(path, filepath.Join(m.links, filepath.Base(path)))
			}
		}
	case n < 88:
		m.restart() // which brings back no block
	case n < 92:
		m.damageIndex()
		m.expect(m.blocks)
		fallthrough
	default:
		m.crash()
		for h, content := range m.removed {
			if m.blocks[h] == nil && m.read(h) != nil {
				m.blocks[h] = content
			}
		}
	}
}

func (m *modelTest) damageIndex() {
	raw, _ := os.ReadFile(m.indexPath())
	switch at := m.random.IntN(len(raw) + 1); m.random.IntN(4) {
	case 0:
		raw = raw[:at]
	case 1:
		clear(raw[at:min(len(raw), at+200)])
	case 2:
		raw = raw[at/entrySize*entrySize:]
	case 3:
		if len(m.indexes) > 0 {
			raw = m.indexes[m.random.IntN(len(m.indexes))]
		}
	}
	os.WriteFile(m.indexPath(), raw, 0o600)
}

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
	if scans.Load() != 0 || f.unsavedSize() != 0 {
		t.Errorf("%d scans and %d bytes of new entries after a restart", scans.Load(), f.unsavedSize())
	}

	f.must(f.Remove(byPath, testHash(5)))
	delete(blocks, testHash(5))
	f.crash()
	f.expect(blocks)
	if scans.Load() != 1 || f.unsavedSize() != 0 {
		t.Errorf("%d scans and %d bytes of new entries after a crash", scans.Load(), f.unsavedSize())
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
	f.must(f.eraseDeferred(t.Context(), byPath))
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
			earlier, err := os.ReadFile(f.indexPath())
			f.must(err)

			f.isHeld = true
			f.must(f.Remove(byPath, testHash(0)), f.Close(byPath), os.Rename(f.indexPath(), f.opts.Dir+".old"))
			f.isHeld = false
			if name == "rolled back" {
				f.must(os.WriteFile(f.indexPath(), earlier, 0o600))
			}
			f.crash()
			f.expect(blocks)

			f.must(os.Rename(f.opts.Dir+".old", f.indexPath()))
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
	index, err := os.Open(f.indexPath())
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

// Each page of a walk costs a pass over the table, so there must not be one for each pack.
func TestWalkCombinesPacks(t *testing.T) {
	f := newFixture(t, Options{SizeMax: 6 * PageSize})
	f.fill(5)
	var got []byte
	for _, at := range f.Walk(byPath, Position{}) {
		got = append(got, at.Hash[1])
	}
	if want := []byte{4, 2, 3, 0, 1}; !bytes.Equal(got, want) {
		t.Errorf("the first page has the blocks %v, want %v", got, want)
	}
}

// Without an index, a damaged header costs one block. The scan that follows it passes through content that imitates
// headers, and destroys nothing.
func TestDamagedAndForgedHeaders(t *testing.T) {
	f := newFixture(t, Options{})
	blocks := f.fill(2)
	victim, carrier, name := testHash(0), testHash(2), filepath.Base(f.packPaths()[0])
	forged := header{hash: victim, durable: 100}
	content := make([]byte, 4*PageSize) // begins in page 6
	copy(content[PageSize-HeaderSize:], forged.encode(formatName(1, make([]byte, secretSize)), 7))
	copy(content[2*PageSize-HeaderSize:], forged.encode(name, 0))
	copy(content[3*PageSize-HeaderSize:], f.rawBytes()[:HeaderSize])
	f.write(carrier, content)
	blocks[testHash(3)] = testContent(3, 100)
	f.write(testHash(3), blocks[testHash(3)])

	at := f.locate(carrier)
	f.overwrite(at.Path, at.Offset-30, []byte("damage"))
	if got := f.read(carrier); got == nil || len(got) > 0 {
		t.Errorf("the block with the damaged header reads as %.20q, want no content", got)
	}
	before := f.rawBytes()
	f.must(f.Remove(byPath, carrier))
	f.crash()
	f.maintain()
	f.expect(blocks)
	if !bytes.Equal(f.rawBytes(), before) {
		t.Error("the pack has changed")
	}

	for h := range blocks {
		f.must(f.Remove(byPath, h))
	}
	f.maintain()
	if !bytes.Contains(f.rawBytes(), content) {
		t.Error("content without a valid header was destroyed")
	}
}

// A torn record neither replaces a complete one nor appears by itself. It is erased if its block is intact.
func TestTornRecords(t *testing.T) {
	f := newFixture(t, Options{})
	blocks := f.fill(1)
	for n, h := range []block.Hash{testHash(0), testHash(1)} {
		f.isHeld = true
		f.write(h, testContent(10+n, 9000))
		at := f.locate(h)
		f.overwrite(at.Path, at.Offset+PageSize, make([]byte, 512))
		f.isHeld = false
		f.crash()
		f.maintain()
		f.expect(blocks)
		if bytes.Contains(f.rawBytes(), testContent(10+n, 16)) != (blocks[h] == nil) {
			t.Errorf("torn record %d was wrongly kept or erased", n)
		}
	}
}

// Neither a hold nor a hard link lets a pack change, and the erasures follow once they end, even after a restart.
func TestDeferredErasure(t *testing.T) {
	for _, isLinked := range []bool{false, true} {
		f := newFixture(t, Options{})
		blocks := f.fill(3)
		path, link, before := f.packPaths()[0], f.opts.Dir+".link", f.rawBytes()
		f.isHeld = !isLinked
		if isLinked {
			f.must(os.Link(path, link))
		} else {
			f.restart()
		}
		blocks[testHash(0)] = testContent(7, 100)
		f.write(testHash(0), blocks[testHash(0)])
		f.must(f.Remove(byPath, testHash(1)))
		delete(blocks, testHash(1))
		f.restart()
		f.maintain()
		f.expect(blocks)
		if now, _ := os.ReadFile(path); !bytes.Equal(now, before) || (f.LinkedGarbage() > 0) != isLinked {
			t.Errorf("linked %t: the pack has changed, or %d linked bytes are wrong", isLinked, f.LinkedGarbage())
		}

		salvage := *f
		salvage.opts.ReadOnly, salvage.opts.IncludeRemoved = true, true
		salvage.crash()
		if salvage.read(testHash(1)) == nil {
			t.Error("the removed block cannot be salvaged")
		}

		f.isHeld = false
		f.must(os.RemoveAll(link))
		f.maintain()
		f.expect(blocks)
		raw := f.rawBytes()
		if bytes.Contains(raw, testContent(0, 16)) || bytes.Contains(raw, testContent(1, 16)) || f.LinkedGarbage() > 0 {
			t.Errorf("linked %t: deleted content remains", isLinked)
		}
	}
}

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
	ended := f.active
	f.must(f.beginAppend(byPath, ended)) // a concurrent write
	stop := durable.Intercept(func(durable.Op, func() error) error { return syscall.EDQUOT })
	err := f.Write(byPath, testHash(0), []byte("refused"), func() {})
	stop()
	if concurrent := f.syncAppends(ended); !errors.Is(err, syscall.EDQUOT) || !errors.Is(concurrent, syscall.EDQUOT) {
		t.Errorf("the pending writes returned %v and %v", err, concurrent)
	}
	f.endAppend(ended)

	blocks[testHash(1)] = []byte("later")
	f.write(testHash(1), blocks[testHash(1)])
	if f.locate(testHash(1)).Path == ended.path {
		t.Error("the pack got another record")
	}
	f.expect(blocks)
	f.restart()
	f.expect(blocks)
}

func TestErrorsHideSecret(t *testing.T) {
	f := newFixture(t, Options{})
	f.fill(1)
	path := f.packPaths()[0]
	f.must(os.Remove(path), os.Symlink(path, path))
	err := f.Read(t.Context(), byPath, testHash(0), nil)
	if want := "0000000001-*.pack"; !bytes.Contains(fmt.Append(nil, err), []byte(want)) {
		t.Errorf("%v, want the name %s", err, want)
	}
}

// A read that overlaps a replacement gets the new record, never the hole.
func TestReadDuringReplacement(t *testing.T) {
	f := newFixture(t, Options{})
	f.fill(1)
	replace := sync.OnceFunc(func() { f.write(testHash(0), []byte("new")) })
	var got []byte
	f.must(f.Read(t.Context(), byPath, testHash(0), func(r io.Reader, _ int64) (err error) {
		replace()
		got, err = io.ReadAll(r)
		return err
	}))
	if string(got) != "new" {
		t.Errorf("read %.20q", got)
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
	if info, err := os.Stat(f.indexPath()); err != nil || info.Size() > (slackMax+100)*entrySize {
		t.Errorf("the index is %+v, %v", info, err)
	}
}

func TestPowerCutsInPacks(t *testing.T) {
	testtier.SkipSlow(t)
	f, h := newFixture(t, Options{}), testHash(0)
	r := powercut.Record(t, filepath.Dir(f.opts.Dir))
	const missing = 0
	promise := func(versions ...int) {
		r.Promise(fmt.Sprint("the block has one of the versions ", versions), func() error {
			after := *f
			for range 2 { // the second time with whatever the first has erased and saved
				after.crash()
				got := after.read(h)
				if !slices.ContainsFunc(versions, func(v int) bool {
					return v == missing && got == nil || bytes.Equal(got, testContent(v, 9000))
				}) {
					return fmt.Errorf("it is %.20q, of %d bytes", got, len(got))
				}
				after.maintain()
			}
			return nil
		})
	}

	promise(missing, 1)
	f.write(h, testContent(1, 9000))
	promise(1, 2)
	r.Kill(f.packPaths()[0], func() { f.Write(byPath, h, testContent(2, 9000), func() {}) })
	f.crash()
	promise(2)
	f.maintain()
	promise(2, 3)
	f.write(h, testContent(3, 9000))
	promise(3, missing)
	f.must(f.Remove(byPath, h))
	f.maintain()

	// The process is killed before it has synced the hole of a replaced record.
	promise(missing, 4)
	f.write(h, testContent(4, 9000))
	f.restart()
	promise(4, 5)
	f.write(h, testContent(5, 9000))
	f.crash()
	promise(5, missing)
	f.must(f.Remove(byPath, h))
	r.Verify()
}

func TestOmitStored(t *testing.T) {
	f, all := newFixture(t, Options{NoSync: true}), []block.Hash{{0, 1}, {0, 2}, {0, 3}}
	for _, h := range all {
		f.write(h, nil)
	}
	f.must(f.Remove(byPath, all[1]), os.Truncate(f.packPaths()[0], 2*PageSize))
	if got := f.OmitStored(byPath, 0, all); !slices.Equal(got, all[1:]) {
		t.Errorf("got %.4v, want the removed block and the one that is cut off", got)
	}
}

// A damaged inode must not hold up removals, whereas a lack of descriptors must not drop a record.
func TestUnverifiableErrors(t *testing.T) {
	for cause, want := range map[error]bool{errFileSystemCorrupt: true, syscall.EBADMSG: true, syscall.EMFILE: false} {
		if got := isUnverifiable(hideSecret(&os.PathError{Op: "open", Err: cause})); got != want {
			t.Errorf("%v: got %t", cause, got)
		}
	}
}
