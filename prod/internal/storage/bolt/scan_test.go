package bolt

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keysum"
	"granary/core/lib/kv/overlay"
	"granary/sim/testtier"
)

func longKey(i int) []byte { return fmt.Appendf(nil, "%08d%0292d", i, 0) }

// openScattered returns a store with the even longKeys below 2·count. Its tree is deep, and out of order in the file.
func openScattered(t *testing.T, count int, opts Options) *Store {
	s, _ := open(t, filepath.Join(t.TempDir(), "kv"), opts)
	random := rand.New(rand.NewPCG(1, 2))
	for _, oneIn := range []int{1, 20, 20} {
		var writes []overlay.Write
		for i := range count {
			if random.IntN(oneIn) == 0 {
				writes = append(writes, overlay.Write{Key: longKey(2 * i), Value: make([]byte, 500)})
			}
		}
		runCheckpointOf(t, s, writes)
	}
	return s
}

// listLeaves returns the pages of the leaves, in the order in which a walk visits them.
func listLeaves(t *testing.T, s *Store, memoryMax int) (ids []uint64) {
	s.withTreeFile(func(tree treeFile) {
		walk := tree.newWalk()
		walk.memoryMax = memoryMax
		walk.visitLeaf = func(n rawNode, _ keyRange) error { ids = append(ids, native.Uint64(n)); return nil }
		if err := walk.run(tree.recordsRoot()); err != nil {
			t.Fatal(err)
		}
	})
	return ids
}

func TestWalkReadsInFileOrder(t *testing.T) {
	s := openScattered(t, 4000, fast())
	leaves := listLeaves(t, s, walkMemoryMax)
	if want := s.views.current.bucket.Stats().LeafPageN; len(leaves) != want || !slices.IsSorted(leaves) {
		t.Errorf("visited %d of %d leaves; in order: %v", len(leaves), want, slices.IsSorted(leaves))
	}
	if inParts := listLeaves(t, s, 1); !slices.Equal(slices.Sorted(slices.Values(inParts)), leaves) {
		t.Errorf("with little memory, visited %d of %d leaves", len(inParts), len(leaves))
	}
}

func scanStore(s *Store) (records map[string]string, err error) {
	records = map[string]string{}
	s.withTreeFile(func(tree treeFile) {
		_, err = tree.scanTree(false, func(k, stored []byte) { records[string(k)] = string(stored) })
	})
	return records, err
}

// Keys with valid checksums can be in the wrong place, as after a write that the disk has lost or misdirected.
func TestScanFindsMisplacedKeys(t *testing.T) {
	rename := func(n rawNode, i int, name []byte) {
		key, stored := n.entry(i)
		copy(key, name)
		copy(stored, keysum.PrependChecksum(key, nil))
	}
	for name, change := range map[string]func(rawNode){
		"duplicate":       func(n rawNode) { rename(n, 1, n.key(0)) },
		"below the range": func(n rawNode) { rename(n, 0, longKey(0)) },
		"above the range": func(n rawNode) { rename(n, n.count()-1, longKey(398)) },
	} {
		// Every leaf is tried, because the range of some is bounded only by an ancestor far above.
		s := openScattered(t, 200, fast())
		for _, id := range listLeaves(t, s, walkMemoryMax) {
			withChangedNode(t, s, id, change, func() {
				if _, err := scanStore(s); !errors.Is(err, ErrDamaged) {
					t.Errorf("%s in page %d: %v", name, id, err)
				}
			})
		}
	}
}

// withChangedNode calls check while a node of an idle store is changed in the file, unless change has no effect.
func withChangedNode(t *testing.T, s *Store, id uint64, change func(rawNode), check func()) {
	m, file := model{t: t}, pageFile{treeFile: s.views.current.treeFile}
	original, err := file.readNode(nil, id)
	m.must(err)
	changed := slices.Clone(original)
	change(changed)
	if !bytes.Equal(changed, original) {
		m.must(file.writePage(changed))
		check()
		m.must(file.writePage(original))
	}
}

// Whenever the scan in file order accepts a damaged tree, cursors find the same records in it, and no fault.
func TestScanIsAsStrictAsCursors(t *testing.T) {
	testtier.SkipSlow(t)
	s, random := openScattered(t, 200, fast()), rand.New(rand.NewPCG(3, 4))
	tree := s.views.current.treeFile
	nodes := []uint64{tree.recordsRoot()}
	for i := 0; i < len(nodes); i++ {
		n, _ := tree.readHeader(nil, nodes[i])
		for child := 0; !n.isLeaf() && child < n.count(); child++ {
			nodes = append(nodes, n.child(child))
		}
	}

	flipBit := func(n rawNode) { n[pageFlagsAt+random.IntN(8<<random.IntN(9))] ^= 1 << random.IntN(8) }
	accepted := 0
	for range testtier.Repetitions(1000, 50_000) {
		withChangedNode(t, s, nodes[random.IntN(1+random.IntN(len(nodes)))], flipBit, func() {
			records, err := scanStore(s)
			if errors.Is(err, ErrDamaged) {
				return
			}
			accepted++
			err = s.viewTree(func(r *verifyingReader, _ pendingWrites) error {
				for key := range records {
					if r.Get([]byte(key)) == nil {
						return fmt.Errorf("%.8s is not found", key)
					}
				}
				return (&model{want: records}).compare(r)
			})
			if err != nil {
				t.Fatal(err)
			}
		})
	}
	if accepted == 0 {
		t.Error("nothing was compared")
	}
}

func TestVerifySeesPendingWrites(t *testing.T) {
	m := newModel(t, 1, separating())
	for range 5 {
		m.write(50)
		got, visits := map[string]string{}, 0
		m.must(m.store.Verify(t.Context(), VerifyOptions{
			FollowReferences: true,
			CheckRecords: func(r kv.Reader) error {
				kv.ScanUnordered(r, func(k, v []byte) { got[string(k)], visits = string(v), visits+1 })
				return nil
			},
		}))
		if !maps.Equal(got, m.want) || visits != len(m.want) {
			t.Fatalf("%d visits of %d records, which differ from the %d expected", visits, len(got), len(m.want))
		}
		m.checkpoint()
	}
}

// Verify reports damage that leaves the store usable, and the filter never answers again.
func TestVerifyFindsLostRecords(t *testing.T) {
	opts := VerifyOptions{CheckValue: func(_, _ []byte) error { return nil }}
	for _, damage := range []string{"flipped value", "truncated file", "missing file", "hidden record"} {
		m := newModel(t, 1, separating())
		m.write(200)
		m.checkpoint()
		path := m.store.usage.sortedIDs()[0].pathIn(m.store.values.dir)
		content, err := os.ReadFile(path)
		m.must(errors.Join(err, m.store.Verify(t.Context(), opts)))

		expectLoss := func() {
			if err := m.store.Verify(t.Context(), opts); !errors.Is(err, ErrRecordsLost) {
				t.Errorf("%s: %v", damage, err)
			}
		}
		switch damage {
		case "flipped value":
			flipped := slices.Clone(content)
			flipped[len(flipped)/2] ^= 1
			m.must(os.WriteFile(path, flipped, 0o600))
			expectLoss()
		case "truncated file":
			m.must(os.Truncate(path, int64(len(valueFileMagic))))
			expectLoss()
		case "missing file":
			m.must(os.Remove(path))
			expectLoss()
		case "hidden record":
			leaf := listLeaves(t, m.store, walkMemoryMax)[0]
			withChangedNode(t, m.store, leaf, func(n rawNode) { n[pageCountAt]-- }, expectLoss)
		}

		m.must(errors.Join(os.WriteFile(path, content, 0o600), m.store.Verify(t.Context(), opts)))
		if hasFilter(m.store) {
			t.Errorf("%s: the filter answers", damage)
		}
	}
}

func TestVerifyLeadsToKeyCorrection(t *testing.T) {
	path := createNamedKeys(t)
	corruptKey(t, path, namedKey(250), 0, 0x01, false)
	s, _ := open(t, path, lazy())
	if err := s.Verify(t.Context(), VerifyOptions{}); !errors.Is(err, keysum.ErrDamaged) || put(s, "a", "b") == nil {
		t.Fatalf("the store has not failed: %v", err)
	}
	s.Close()

	s, _ = open(t, path, lazy())
	checkNamedKeys(t, s, 0)
	if err := s.Verify(t.Context(), VerifyOptions{}); err != nil || hasFilter(s) {
		t.Errorf("after the correction: %v; the filter answers: %v", err, hasFilter(s))
	}
}

// A value that is too long is a damaged row, which the layers above can repair. It must not fail the store.
func TestVerifyToleratesOverlongValue(t *testing.T) {
	s := openScattered(t, 200, fast())
	lengthen := func(n rawNode) { native.PutUint32(n.element(0)[12:], treePageSize) }
	withChangedNode(t, s, listLeaves(t, s, walkMemoryMax)[0], lengthen, func() {
		if err := s.Verify(t.Context(), VerifyOptions{}); err != nil {
			t.Error(err)
		}
	})
}
