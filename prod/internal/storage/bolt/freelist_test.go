package bolt

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"go.etcd.io/bbolt"

	"granary/core/lib/kv/overlay"
	"granary/sim/testtier"
)

// randomWrites returns sorted writes of the keys numbered from first to end. A size of 0 makes them deletions.
func randomWrites(first, end, size int) (writes []overlay.Write) {
	var value []byte
	if size > 0 {
		value = make([]byte, size) // its first byte is formInline
	}
	layer := overlay.NewLayer()
	for n := first; n < end; n++ {
		layer.Set(overlay.Write{Key: randomKey(n), Value: value})
	}
	layer.Each(func(w overlay.Write) { writes = append(writes, w) })
	return writes
}

// runCheckpointOf applies writes to the tree of an idle store.
func runCheckpointOf(t testing.TB, s *Store, writes []overlay.Write) {
	err := s.changeTree(func() error {
		if err := (*commitEngine)(s).applyWrites(writes, s.applied); err != nil {
			return err
		}
		return s.views.publishSnapshot(s.db, nil)
	})
	if err != nil {
		t.Fatal(err)
	}
}

// listUsedPages reports for each page of the file whether it is in use.
func listUsedPages(t testing.TB, s *Store) (used []bool) {
	err := s.db.View(func(tx *bbolt.Tx) error {
		for {
			page, err := tx.Page(len(used))
			if page == nil {
				return err
			}
			used = append(used, page.Type != "free")
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	return used
}

// countSeeks applies writes in the transactions of a checkpoint. It returns the size of the pages written, and how
// often a disk has to skip more than nearBytes to reach the next of them, or return to the meta page.
func countSeeks(t testing.TB, s *Store, writes []overlay.Write, nearBytes int) (seeks int, mebibytes float64) {
	pageSize, before := s.db.Info().PageSize, listUsedPages(t, s)
	for s.batchSize = batchMax; len(writes) > 0; seeks++ {
		n, _, err := (*commitEngine)(s).commitCheckpointBatch(writes, dirtyBytesMax, s.applied)
		if err != nil {
			t.Fatal(err)
		}
		after, head := listUsedPages(t, s), 0
		for id, used := range after {
			if used && (id >= len(before) || !before[id]) {
				if (id-head)*pageSize > nearBytes {
					seeks++
				}
				head, mebibytes = id, mebibytes+float64(pageSize)/(1<<20)
			}
		}
		before, writes = after, writes[n:]
	}
	if err := s.views.publishSnapshot(s.db, nil); err != nil {
		t.Fatal(err)
	}
	return seeks, mebibytes
}

// TestCheckpointWritesInOrder checks that a checkpoint on a slow disk takes the first free pages of the file.
func TestCheckpointWritesInOrder(t *testing.T) {
	testtier.SkipSlow(t)
	opts := fast()
	opts.SlowDisk = true
	s, _ := open(t, filepath.Join(t.TempDir(), "kv"), opts)
	size := s.db.Info().PageSize / 16
	runCheckpointOf(t, s, randomWrites(0, 10_000, size))
	for i := range 4 { // scatters free pages over the file
		runCheckpointOf(t, s, randomWrites(500*i, 500*(i+1), size))
	}
	runCheckpointOf(t, s, nil) // releases the pages that views could still read

	before := listUsedPages(t, s)
	runCheckpointOf(t, s, randomWrites(0, 30, size))
	after := listUsedPages(t, s)
	taken := 0
	skipped := 0
	free := 0
	for id, used := range before {
		if !used && after[id] {
			taken, skipped = taken+1, free
		} else if !used {
			free++
		}
	}
	// The few pages that the previous transaction freed are not reusable yet.
	if taken < 20 || free < 200 || skipped > 10 {
		t.Errorf("the checkpoint took %d pages, and skipped %d of the %d other free ones", taken, skipped, free)
	}
}

// BenchmarkCheckpointSeeks counts the seeks of checkpoints of 8,000 new rows at random keys, in a store of 200,000
// rows and after half of them were deleted. A gap of up to 512 KiB passes under the head of a disk without a seek.
func BenchmarkCheckpointSeeks(b *testing.B) { withBothFreelists(b, benchmarkCheckpointSeeks) }

func withBothFreelists(b *testing.B, f func(*testing.B, Options)) {
	opts := fast()
	for _, opts.SlowDisk = range []bool{false, true} {
		b.Run(string(opts.freelistType()), func(b *testing.B) { f(b, opts) })
	}
}

func benchmarkCheckpointSeeks(b *testing.B, opts Options) {
	const perCheckpoint, size = 8000, 700
	s, _ := open(b, filepath.Join(b.TempDir(), "kv"), opts)
	for n := 0; n < rows; n += perCheckpoint {
		runCheckpointOf(b, s, randomWrites(n, n+perCheckpoint, size))
	}
	next := rows
	measure := func(b *testing.B) {
		seeks, written := 0, 0.0
		for ; b.Loop(); next += perCheckpoint {
			n, mebibytes := countSeeks(b, s, randomWrites(next, next+perCheckpoint, size), 512<<10)
			seeks, written = seeks+n, written+mebibytes
		}
		b.ReportMetric(float64(seeks)/written, "seeks/MiB")
		b.ReportMetric(float64(s.FreePageBytes())/1e6, "MB-free")
	}
	b.Run("growing", measure)
	for batch := range slices.Chunk(randomWrites(0, next, 0)[:next/2], perCheckpoint) {
		runCheckpointOf(b, s, batch)
	}
	b.Run("after-deletion", measure)
}

// BenchmarkLargeFreelist measures checkpoints in a file of which a random half is free. Five million small objects
// take 1.3 million pages. Leaves with values of 1,500 bytes need consecutive pages, which the freelist has to search.
func BenchmarkLargeFreelist(b *testing.B) { withBothFreelists(b, benchmarkLargeFreelist) }

func benchmarkLargeFreelist(b *testing.B, opts Options) {
	const stored, perCheckpoint = 10_000, 2000
	opts.VerifyBytes = 0
	for _, size := range []int{300, 1500} {
		for _, free := range []int{0, 100_000, 650_000} {
			b.Run(fmt.Sprintf("value=%d/free=%d", size, free), func(b *testing.B) {
				path := filepath.Join(b.TempDir(), "kv")
				s, _ := open(b, path, opts)
				if err := s.Close(); err != nil {
					b.Fatal(err)
				}
				addScatteredFreePages(b, path, free)
				s, _ = open(b, path, opts)
				runCheckpointOf(b, s, randomWrites(0, stored, size))

				before, n := used(b), stored
				for ; b.Loop(); n += perCheckpoint {
					runCheckpointOf(b, s, randomWrites(n, n+perCheckpoint, size))
				}
				b.ReportMetric((used(b).cpuMicros-before.cpuMicros)/float64(n-stored), "cpu-µs/put")
			})
		}
	}
}

// addScatteredFreePages extends a closed store by a hole of 2·count pages, and makes about half of them its freelist.
// The others stand for pages that are in use, although nothing refers to them.
func addScatteredFreePages(b *testing.B, path string, count int) {
	err := withPageFile(byPath, path, os.O_RDWR, 0, func(p *pageFile) error {
		first, random := native.Uint64(p.meta[metaPagesAt:]), rand.New(rand.NewPCG(1, 2))
		var free []uint64
		for id := range uint64(2 * count) {
			if random.IntN(2) == 0 {
				free = append(free, first+id)
			}
		}
		native.PutUint64(p.meta[metaPagesAt:], first+uint64(2*count))
		return p.commitFreelist(free)
	})
	if err != nil {
		b.Fatal(err)
	}
}
