package repository

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
	"github.com/kopia/kopia/repo/object"

	"granary/sim/testtier"
)

// With LONG_TESTS=1, the tests of growth have the sizes whose results are in DESIGN.md.

func useSmallShards(t *testing.T) {
	usual := entriesPerShard
	entriesPerShard = 20
	t.Cleanup(func() { entriesPerShard = usual })
}

// countRequests returns the number of requests that f makes, and how many of them are reads.
func (m *memory) countRequests(f func()) (requests, reads int) {
	m.hook = func(op string, _ blob.ID) error {
		if op != "entry" && op != "bytes" {
			requests++
		}
		if op == "read" {
			reads++
		}
		return nil
	}
	f()
	m.hook = noFaults
	return requests, reads
}

// TestYearsOfConstantData replaces all files every night.
func TestYearsOfConstantData(t *testing.T) {
	testtier.SkipSlow(t)
	nights, reference := testtier.Repetitions(130, 3*365), testtier.Repetitions(60, 400)
	count, keep := testtier.Repetitions(20, 200), testtier.Repetitions(2, 30)
	m, costs := newMemory(), map[string][]int{}
	var history []files
	for night := range nights {
		f := files{}
		for i := range count {
			f[fmt.Sprint("b/", i)] = noise(1000)
		}
		history = append(history, f)
		m.advance(24*time.Hour + time.Duration(night%2*20-10)*time.Minute)
		requests, _ := m.countRequests(func() {
			m.backUp(f)
			must(m.open().Prune(ctx, keep))
		})
		costs["requests"] = append(costs["requests"], requests)
		costs["stored bytes"] = append(costs["stored bytes"], m.totalSize(""))
		costs["bytes of the index"] = append(costs["bytes of the index"], m.totalSize(indexPrefix))
	}
	check(t, verifyAll(m.open(), history, requiredRuns{nights - keep + 1, nights}))

	// The costs rise and fall with each rewrite of the index, so their peaks are compared.
	for name, cost := range costs {
		early, late := slices.Max(cost[:reference]), slices.Max(cost[reference:])
		t.Logf("%s: %d in night %d, and %d in night %d; at most %d until night %[3]d, and %[7]d afterwards", name,
			cost[reference-1], reference, cost[nights-1], nights, early, late)
		if late > early*5/4 {
			t.Errorf("the %s grow", name)
		}
	}
}

// TestYearsOfPhotos adds ten photos with random names to one folder every night. To save time, only the last 30 nights
// are whole runs.
func TestYearsOfPhotos(t *testing.T) {
	testtier.SkipSlow(t)
	m := newMemory()
	photos := map[string]ContentID{}
	nights := testtier.Repetitions(30, 730)
	r := m.open()
	for night := range nights {
		m.advance(day)
		for range 10 { // each has two chunks and their list, like a photo of 4 MB
			out := r.objects.NewWriter(ctx, object.WriterOptions{MetadataCompressor: compressor})
			must(out.Write(randomBytes(16)))
			must(out.Result())
			must(out.Write(randomBytes(16)))
			photos["b/"+randomID()] = ContentID(must(out.Result()).String())
			out.Close()
		}
		check(t, r.contents.Flush(ctx))
		if night%20 == 0 {
			p := &pruner{Repository: r, catalog: &catalog{}}
			check(t, errors.Join(p.readClocks(ctx), p.compactIndex(ctx)))
		}
		if night < nights-30 {
			continue
		}
		w := must(r.Begin(ctx, "cluster", m.now))
		for _, name := range slices.Sorted(maps.Keys(photos)) {
			check(t, w.Tree("current").Add(Entry{Path: name, Size: 32, Content: photos[name]}))
		}
		must(w.Commit(ctx, Outcome{Complete: true, End: m.now}))
	}

	// In a small backup, the cache would hide repeated reads.
	visits := map[content.ID]int{}
	walker := treeWalker{r: r, visit: func(id content.ID) error { visits[id]++; return nil }}
	for _, run := range must(r.loadCatalog(ctx)).runs {
		must(walker.walkRun(ctx, run))
	}
	for id, n := range visits {
		if !id.HasPrefix() && n > 1 {
			t.Fatalf("a photo was visited %d times", n)
		}
	}
	_, reads := m.countRequests(func() { must(m.open().Prune(ctx, 30)) })
	t.Logf("pruning %d photos takes %d reads", len(photos), reads)
	if reads > len(photos)+300 {
		t.Error("that is more than one for each photo")
	}
}

// TestPruneAfterWrongClock has one night in which both clocks are wrong by a year. One file returns regularly.
func TestPruneAfterWrongClock(t *testing.T) {
	testtier.SkipSlow(t)
	const size = 100 << 10
	for _, offset := range []time.Duration{365 * day, -365 * day} {
		m := newMemory()
		var history []files
		for night := range 30 {
			m.advance(day)
			now := m.now
			if night == 3 {
				m.advance(offset)
			}
			history = append(history, files{"b/a": noise(size), "b/b": fmt.Sprint(night % 5)})
			m.backUp(history[night])
			must(m.open().Prune(ctx, 2))
			m.now = now
			check(t, verifyAll(m.open(), history, requiredRuns{night + 1}))
		}
		if stored := m.totalSize("p"); stored > 4*size {
			t.Errorf("after an error of %v, the packs have %d bytes", offset, stored)
		}
	}
}

// TestMarginOfFutureBlob has the pack of a session that began while the clocks were ahead.
func TestMarginOfFutureBlob(t *testing.T) {
	m := newMemory()
	m.backUp(files{"b/a": "1"})
	pack := blob.ID("p" + randomID() + "-s1")
	for _, id := range []blob.ID{pack, "s" + pack[1:]} {
		m.blobs[id], m.times[id] = []byte("data"), m.now.Add(365*day)
	}
	for age := time.Duration(0); age < 2*sessionAgeMin; age += day {
		must(m.open().Prune(ctx, 1))
		if exists := m.blobs[pack] != nil; exists != (age < sessionAgeMin) {
			t.Errorf("after %v, the pack exists: %v", age, exists)
		}
		m.advance(day)
	}
}

// TestInterruptedRewriteOfIndex kills the prunes that write the new index and remove the old one, at each such step.
func TestInterruptedRewriteOfIndex(t *testing.T) {
	testtier.SkipSlow(t)
	useSmallShards(t)
	m := newMemory()
	var history []files
	kills := map[string]int{}
	for night := 1; len(m.names("xr")) == 0 || len(m.names("xs0_")) > 0; night++ {
		if night > 80 {
			t.Fatalf("the old index stays: %v", m.names(indexPrefix))
		}
		history = append(history, files{"b/kept": "1", "b/new": fmt.Sprint(night)})
		m.advance(day)
		m.backUp(history[night-1])
		var killed []*memory
		m.hook = func(op string, id blob.ID) error {
			step := fmt.Sprintf("%s %.2s", op, strings.TrimPrefix(string(id), copyPrefix))
			if step == "write xr" || step == "remove xs" {
				kills[op]++
				killed = append(killed, m.clone())
			}
			return nil
		}
		must(m.open().Prune(ctx, 2))
		for _, k := range killed {
			for range 2 {
				k.advance(day)
				must(k.open().Prune(ctx, 2))
			}
			check(t, verifyAll(k.open(), history, requiredRuns{night - 1, night}))
		}
	}
	if kills["write"] < 4 || kills["remove"] < 4 {
		t.Errorf("kills: %v", kills)
	}
}
