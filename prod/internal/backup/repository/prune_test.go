package repository

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kopia/kopia/repo/blob"

	"granary/sim/testtier"
)

func TestRetention(t *testing.T) {
	m := newMemory()
	add := func(complete bool, keep ...RunID) RunID {
		m.advance(-day) // the order must not depend on the clock
		return must(backUp(m.open(), files{"b/a": "1"}, Outcome{Complete: complete, Keep: keep})).ID
	}
	prune := func(keep int, want ...int) {
		t.Helper()
		report := must(m.open().Prune(ctx, keep))
		got := numbers(must(m.open().Runs(ctx)))
		if !slices.Equal(got, want) || !slices.Equal(numbers(report.Remaining), want) {
			t.Fatalf("runs %v remain, reported %v, want %v", got, numbers(report.Remaining), want)
		}
	}
	first := add(true)
	add(false, first)
	check(t, m.open().Release(ctx, first))
	add(false, first)
	add(false, first)
	for _, complete := range []bool{true, true, true, false, false, false} {
		add(complete, "a lost run")
	}
	prune(2, 1, 4, 6, 7, 9, 10)
	prune(1, 1, 4, 7, 10)
	check(t, m.open().Release(ctx, first))
	prune(1, 7, 10)
	if _, err := m.open().Prune(ctx, 0); err == nil {
		t.Error("pruned all runs")
	}
}

func TestPruneWithLostContent(t *testing.T) {
	m := newMemory()
	history := []files{{"b/a": noise(100 << 10)}, {"b/a": "lost"}, {"b/a": "new"}}
	m.backUp(history[0])
	old := m.names("p")[0]
	m.backUp(history[1])
	delete(m.blobs, slices.DeleteFunc(m.names("p"), func(id blob.ID) bool { return id == old })[0])
	wantError(t, errorOf(m.open().Prune(ctx, 1)), ErrDamaged)
	m.backUp(history[2])
	m.pruneDaily(2)
	report, _ := m.open().Check(ctx, nil)
	if m.blobs[old] != nil || len(report.Damaged) != 1 || report.Damaged[0].Run.Number != 2 {
		t.Errorf("packs %v, report %+v", m.names("p"), report)
	}
	must(m.open().Prune(ctx, 1))
	check(t, verifyAll(m.open(), history, 3))
}

func TestPruneRevivesReturnedPack(t *testing.T) {
	m := newMemory()
	history := []files{{"b/a": "1"}, {"b/a": "2"}}
	m.backUp(history[0])
	pack := m.names("p")[0]
	data := m.blobs[pack]
	delete(m.blobs, pack)
	m.backUp(history[1])
	m.blobs[pack] = data
	m.pruneDaily(2)
	check(t, verifyAll(m.open(), history, 1, 2))
}

func TestPruneSparesContentOfLostFolder(t *testing.T) {
	m, f := newMemory(), files{"b/a": "1"}
	run := m.backUp(f)
	r := m.open()
	root, _, _ := must(r.loadCatalog(ctx)).runs[0].root.Object.ContentID()
	info := must(r.contents.ContentInfo(ctx, root))
	m.flip(info.PackBlobID, int(info.PackOffset))
	m.pruneDaily(1)
	check(t, verifyRun(m.open(), run, f))
}

func TestPruneSparesUnindexedAndForeignFiles(t *testing.T) {
	m := newMemory()
	r := m.open()
	must(copyToObject(ctx, r.objects, strings.NewReader("1"), 1))
	check(t, r.contents.Flush(ctx))
	index := m.names(indexPrefix)[0]
	m.backUp(files{"b/a": "1"})
	delete(m.blobs, index)
	delete(m.blobs, copyPrefix+index)
	m.blobs["photo.jpg"] = []byte("not ours")
	m.pruneDaily(1)
	if len(m.names("p")) != 2 {
		t.Errorf("left %v", m.names("p"))
	}
}

// TestSafetyMargins prunes from another machine, whose clock is ahead, while a run is in progress. The run reuses
// content of a pruned run, and has written a pack without an index.
func TestSafetyMargins(t *testing.T) {
	m := newMemory()
	history := []files{{"b/a": "1"}, {"b/a": "2"}, {"b/a": "1", "b/b": "3"}}
	m.backUp(history[0])
	m.backUp(history[1])
	w := must(m.open().Begin(ctx, "cluster", m.now))
	check(t, writeFiles(w, history[2]))
	w.r.contents.DisableIndexFlush(ctx)
	check(t, w.r.contents.Flush(ctx))
	w.r.contents.EnableIndexFlush(ctx)
	m.advance(3 * day)
	for _, ahead := range []time.Duration{0, 0, 100 * day} {
		m.advance(2 * time.Hour)
		now := func() time.Time { return m.now.Add(ahead) }
		must(must(openRepository(ctx, m, Options{Passphrase: passphrase}, false, now)).Prune(ctx, 1))
	}
	must(w.Commit(ctx, Outcome{Complete: true}))
	m.pruneDaily(1)
	check(t, verifyAll(m.open(), history, 3))
}

func TestClockSetBackAfterPrune(t *testing.T) {
	m := newMemory()
	history := []files{{"b/a": "1"}, {"b/a": "2", "b/folder/": ""}, {"b/a": "1"}}
	m.backUp(history[0])
	m.backUp(history[1])
	m.pruneDaily(1)
	m.advance(-30 * day)
	m.backUp(history[2])
	check(t, verifyAll(m.open(), history, 2, 3))
	m.pruneDaily(1)
	check(t, verifyAll(m.open(), history, 3))
}

// TestManyNights runs until the index has been rewritten. Content disappears and returns at random, and every
// third prune is killed.
func TestManyNights(t *testing.T) {
	testtier.SkipSlow(t)
	useSmallShards(t)
	m, random := newMemory(), rand.New(rand.NewPCG(1, 2))
	var history []files
	for night := 1; night <= 70; night++ {
		f := files{}
		for i := range 4 {
			f[fmt.Sprint("b/", i)] = strings.Repeat(fmt.Sprint(100+random.IntN(40)), 7000)
		}
		history = append(history, f)
		m.advance(day)
		m.backUp(f)
		changesLeft := random.IntN(30)
		m.hook = func(op string, _ blob.ID) error {
			if night%3 == 0 && (op == "write" || op == "remove") {
				changesLeft--
			}
			if changesLeft < 0 {
				return errInjected
			}
			return nil
		}
		if _, err := m.open().Prune(ctx, 2); err != nil {
			wantError(t, err, errInjected)
		}
		m.hook = noFaults
		check(t, verifyAll(m.open(), history, max(1, night-1), night))
	}
	m.pruneDaily(2)
	if len(m.names("xr")) == 0 || len(m.names("xn")) > 80 || len(m.names("s")) > 0 ||
		m.totalSize("p")+m.totalSize("q") > 400<<10 {
		t.Errorf("%d bytes in %v", m.totalSize(""), m.names(""))
	}
}

func TestPruneSparesContentOfLostChunkList(t *testing.T) {
	m, f := newMemory(), files{"b/a": noise(4<<20 + 1)}
	run := m.backUp(f)
	r := m.open()
	list, _ := must(copyToObject(ctx, r.hasher, strings.NewReader(f["b/a"]), -1)).IndexObjectID()
	chunk, _, _ := list.ContentID()
	info := must(r.contents.ContentInfo(ctx, chunk))
	m.flip(info.PackBlobID, int(info.PackOffset))
	m.pruneDaily(1)
	m.flip(info.PackBlobID, int(info.PackOffset))
	check(t, verifyRun(m.open(), run, f))
}

func TestPruneSparesUnindexedRuns(t *testing.T) {
	for _, isWhole := range []bool{false, true} {
		m := newMemory()
		m.backUp(files{"b/a": "1"})
		first := m.names(indexPrefix)
		m.backUp(files{"b/a": noise(100 << 10)})
		for _, id := range m.names(indexPrefix) {
			if isWhole || !slices.Contains(first, id) {
				delete(m.blobs, id)
				delete(m.blobs, copyPrefix+id)
			}
		}
		for _, want := range []bool{true, false} {
			m.advance(day)
			m.backUp(files{"b/a": "3"})
			m.pruneDaily(2)
			if spared := m.totalSize("p") > 100<<10; spared != want {
				t.Errorf("whole index lost: %v; spared: %v, want %v", isWhole, spared, want)
			}
		}
	}
}

// TestPruneOfFullDestination continues the nightly attempts. The space returns only through repacking.
func TestPruneOfFullDestination(t *testing.T) {
	m, shared := newMemory(), noise(500<<10)
	next := files{"b/a": shared, "b/new": noise(1 << 20)}
	history := []files{{"b/a": shared, "b/old": noise(2 << 20)}, {"b/a": shared}, next}
	first := m.backUp(history[0])
	must(backUp(m.open(), history[1], Outcome{Complete: true, Keep: []RunID{first.ID}}))
	m.limit = m.totalSize("")
	check(t, m.open().Release(ctx, first.ID))
	m.limit = 0
	must(m.open().Begin(ctx, "cluster", m.now))
	m.limit = m.totalSize("")
	for night := 0; ; night++ {
		m.advance(day)
		_, err := backUp(m.open(), next, Outcome{Complete: true})
		if err == nil && night > 0 {
			break
		} else if !IsFull(err) || night == 3 {
			t.Fatalf("night %d: %v", night, err)
		}
		must(m.open().Prune(ctx, 1))
	}
	m.pruneDaily(2)
	check(t, verifyAll(m.open(), history, 2, 3))
	if size := m.totalSize("p"); size > 2<<20 {
		t.Errorf("%d bytes remain", size)
	}
}

// TestDestinationFilledByFailedRun continues the nightly attempts without the data that did not fit.
func TestDestinationFilledByFailedRun(t *testing.T) {
	m, history := newMemory(), []files{{"b/a": "1"}, {"b/a": "1", "b/new": noise(2 << 20)}}
	m.backUp(history[0])
	w := must(m.open().Begin(ctx, "cluster", m.now))
	check(t, w.Checkpoint(ctx))
	check(t, writeFiles(w, files{"b/mistake": noise(4 << 20)}))
	check(t, w.Checkpoint(ctx))
	m.limit = m.totalSize("")
	succeeds := func() bool {
		for range 5 {
			m.advance(day)
			if _, err := backUp(m.open(), history[1], Outcome{Complete: true}); !IsFull(err) {
				return true
			}
			must(m.open().Prune(ctx, 1))
		}
		return false
	}
	if succeeds() {
		t.Fatal("the checkpoint has not kept its content")
	}
	check(t, m.open().DiscardCheckpoints(ctx))
	if !succeeds() {
		t.Fatal("the destination stays full")
	}
	check(t, verifyAll(m.open(), history, 1, 2))
}
