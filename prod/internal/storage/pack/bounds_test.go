package pack

import (
	"os"
	"testing"

	"granary/core/store/block"
)

// However many packs lose a record, no call has to sync more than a few of them.
func TestSyncsPerCallAreBounded(t *testing.T) {
	const packs, unsyncedMax = 20, 3
	for _, isDeferred := range []bool{false, true} {
		syncs := 0
		f := newFixture(t, Options{
			SizeMax:          6 * PageSize,
			unsyncedPacksMax: unsyncedMax,
			phaseTimeMax:     -1,
			RunSync:          func(func() error) error { syncs++; return nil },
		})
		blocks := f.fill(2 * packs)
		expectSyncs := func(limit int, call func() error) {
			t.Helper()
			syncs = 0
			f.must(call())
			if syncs > limit {
				t.Fatalf("deferred: %t; %d syncs, want at most %d", isDeferred, syncs, limit)
			}
		}

		f.isHeld = isDeferred
		for n := range packs {
			expectSyncs(1, func() error { return f.Remove(byPath, testHash(2*n)) })
			delete(blocks, testHash(2*n))
		}
		f.isHeld = false
		expectSyncs(1, func() error { _, err := f.Maintain(t.Context(), byPath); return err })
		expectSyncs(unsyncedMax, func() error { return f.Close(byPath) })

		f.crash()
		f.expect(blocks)
		f.maintain()
		if left, err := Locate(f.opts.Dir); len(left) != packs || err != nil {
			t.Errorf("deferred: %t; %d records are left, want %d; %v", isDeferred, len(left), packs, err)
		}
	}
}

// Packs that cannot be changed do not keep the garbage of later ones from being erased.
func TestErasurePassesLinkedPacks(t *testing.T) {
	f := newFixture(t, Options{SizeMax: PageSize, RunSync: func(func() error) error { return nil }})
	blocks := f.fill(eraseQueuePacksMax + 2)
	for _, path := range f.packPaths()[:eraseQueuePacksMax] {
		f.must(os.Link(path, path+".link"))
	}
	f.isHeld = true
	for h := range blocks {
		f.must(f.Remove(byPath, h))
	}
	f.isHeld = false
	f.maintain()
	f.maintain()
	if left, err := Locate(f.opts.Dir); len(left) != eraseQueuePacksMax || err != nil {
		t.Errorf("%d records are left, want only the %d linked ones; %v", len(left), eraseQueuePacksMax, err)
	}
}

// The index stays exact if blocks change between the steps of its rewrite, and if the store is closed after any step.
func TestIndexRewriteInSteps(t *testing.T) {
	for steps, isDone := 1, false; !isDone; steps++ {
		f := newFixture(t, Options{
			NoSync:            true,
			SizeMax:           30 * PageSize,
			rewriteStepSize:   4 * entrySize,
			rewriteAtCloseMax: 8 * entrySize,
		})
		blocks := f.fill(20)
		f.maintain()
		f.catalog.indexIsStale = true
		for n := range steps {
			f.must(f.Remove(byPath, testHash(n))) // from the second step on, its entry has been copied
			delete(blocks, testHash(n))
			blocks[testHash(100+n)] = testContent(n, 100)
			f.write(testHash(100+n), blocks[testHash(100+n)])
			_, err := f.Maintain(t.Context(), byPath)
			f.must(err, f.index.saveErr)
			f.expect(blocks)
		}
		isDone = f.index.rewrite == nil
		if isDone && steps < 5 {
			t.Errorf("the rewrite took only %d steps", steps)
		}

		f.restart()
		if _, err := os.Stat(f.index.tempPath()); err == nil || f.NeedsMaintenance() {
			t.Errorf("a stop after %d steps has left a temporary file, or a pack to scan", steps)
		}
		f.expect(blocks)
	}
}

// A search checks each pack once. The loss of one is noticed by the next search, or as soon as a read has met it.
func TestSearchChecksEachPackOnce(t *testing.T) {
	f := newFixture(t, Options{NoSync: true})
	for shard := range byte(3) {
		f.write(block.Hash{shard}, nil)
	}
	isMissing := func(shard byte) bool { return len(f.OmitStored(byPath, shard, []block.Hash{{shard}})) > 0 }
	path := f.packPaths()[0]

	isMissing(0)
	f.must(os.Rename(path, path+".away"))
	if began := f.lister.searchBegan; isMissing(1) && f.lister.searchBegan.Equal(began) {
		t.Error("the pack was checked twice in one search")
	}
	if !isMissing(0) {
		t.Error("a new search has not noticed the loss")
	}

	f.must(os.Rename(path+".away", path))
	if isMissing(1) {
		t.Error("the pack is back, but its block is missing")
	}
	f.must(os.Remove(path))
	if f.read(block.Hash{0}) != nil || !isMissing(2) {
		t.Error("the search ignores a loss that a read has met")
	}
}

// Listing the next shard needs no read of the index, unless it has gained a block.
func TestListReadsIndexForSeveralShards(t *testing.T) {
	f := newFixture(t, Options{NoSync: true})
	f.fill(4)
	f.write(block.Hash{2}, nil)
	f.maintain()
	f.List(byPath, 0)
	f.write(block.Hash{2, 1}, nil)
	f.maintain()

	// A hash that has to be read from its header is logged again.
	f.must(os.Rename(f.index.path(), f.index.path()+".away"))
	unchanged := f.List(byPath, 1)
	f.must(os.Rename(f.index.path()+".away", f.index.path()))
	if grown := f.List(byPath, 2); len(unchanged) != 2 || len(grown) != 2 || f.catalog.unsavedSize() > 0 {
		t.Errorf("listed %.4v and %.4v, and read %d headers", unchanged, grown, f.catalog.unsavedSize()/entrySize)
	}
}

// A crash during a rewrite of the index costs neither blocks nor space.
func TestCrashDuringIndexRewrite(t *testing.T) {
	f := newFixture(t, Options{NoSync: true, rewriteStepSize: 4 * entrySize})
	blocks := f.fill(20)
	f.maintain()
	f.catalog.indexIsStale = true
	_, err := f.Maintain(t.Context(), byPath)
	_, statErr := os.Stat(f.index.tempPath())
	f.must(err, statErr)

	f.crash()
	f.expect(blocks)
	if _, err := os.Stat(f.index.tempPath()); err == nil {
		t.Error("the incomplete index is still there")
	}
}
