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
	addRun := func(o Outcome) RunID {
		m.advance(-day) // the order must not depend on the clock
		return must(backUp(m.open(), files{"b/a": "1"}, o)).ID
	}
	pruneKeeping := func(count int) PruneReport { return must(m.open().Prune(ctx, count)) }
	expectRemaining := func(report PruneReport, want []int) {
		t.Helper()
		got := numbers(must(m.open().Runs(ctx)))
		if !slices.Equal(got, want) || !slices.Equal(numbers(report.Remaining), want) {
			t.Fatalf("runs %v remain, reported %v, want %v", got, numbers(report.Remaining), want)
		}
	}

	// Run 2 asks to keep run 1. That is released, but runs 3 and 4 ask again.
	first := addRun(Outcome{Complete: true})
	keepFirst := Outcome{Complete: false, Keep: []RunID{first}}
	addRun(keepFirst)
	check(t, m.open().Release(ctx, first))
	addRun(keepFirst)
	addRun(keepFirst)

	// Runs 5 to 7 are complete, and 8 to 10 are not. Their requests to keep an unknown run have no effect.
	for _, complete := range []bool{true, true, true, false, false, false} {
		addRun(Outcome{Complete: complete, Keep: []RunID{"a lost run"}})
	}

	// The newest runs and the newest complete ones remain, and so do run 1 and the last run that asks for it.
	expectRemaining(pruneKeeping(2), []int{1, 4, 6, 7, 9, 10})
	expectRemaining(pruneKeeping(1), []int{1, 4, 7, 10})
	check(t, m.open().Release(ctx, first))
	expectRemaining(pruneKeeping(1), []int{7, 10})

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

	// Run 2 loses its content, so run 1 is the only intact one, and must not be removed.
	delete(m.blobs, slices.DeleteFunc(m.names("p"), func(id blob.ID) bool { return id == old })[0])
	wantError(t, errorOf(m.open().Prune(ctx, 1)), ErrDamaged)

	// With a new intact run, the space of run 1 is freed although the damaged run remains.
	m.backUp(history[2])
	m.pruneDaily(2)
	report, _ := m.open().Check(ctx, nil)
	if m.blobs[old] != nil || len(report.Damaged) != 1 || report.Damaged[0].Run.Number != 2 {
		t.Errorf("packs %v, report %+v", m.names("p"), report)
	}

	// Pruning that one too leaves an intact backup.
	must(m.open().Prune(ctx, 1))
	check(t, verifyAll(m.open(), history, requiredRuns{3}))
}

func TestPruneRevivesReturnedPack(t *testing.T) {
	m := newMemory()
	history := []files{{"b/a": "1"}, {"b/a": "2"}}
	m.backUp(history[0])

	// The pack of run 1 is missing during run 2, which deletes its chunk from the index. Then it returns.
	pack := m.names("p")[0]
	data := m.blobs[pack]
	delete(m.blobs, pack)
	m.backUp(history[1])
	m.blobs[pack] = data
	m.pruneDaily(2)
	check(t, verifyAll(m.open(), history, requiredRuns{1, 2}))
}

func TestPruneSparesContentOfLostFolder(t *testing.T) {
	m, f := newMemory(), files{"b/a": "1"}
	run := m.backUp(f)

	// Damage the root folder, so that Prune cannot see which content the run needs. The manifest still leads to
	// it.
	r := m.open()
	root, _, _ := must(r.loadCatalog(ctx)).runs[0].root.Object.ContentID()
	info := must(r.contents.ContentInfo(ctx, root))
	m.flip(info.PackBlobID, int(info.PackOffset))
	m.pruneDaily(1)
	check(t, verifyRun(m.open(), run, f))
}

func TestPruneSparesUnindexedAndForeignFiles(t *testing.T) {
	m := newMemory()

	// Store a chunk with an index blob of its own, let a run reuse it, and lose both copies of that blob.
	r := m.open()
	must(copyToObject(ctx, r.objects, strings.NewReader("1"), 1))
	check(t, r.contents.Flush(ctx))
	index := m.names(indexPrefix)[0]
	m.backUp(files{"b/a": "1"})
	delete(m.blobs, index)
	delete(m.blobs, copyPrefix+index)

	// Both the unindexed pack and a foreign file with the prefix of packs must survive.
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
	check(t, verifyAll(m.open(), history, requiredRuns{3}))
}

func TestClockSetBackAfterPrune(t *testing.T) {
	m := newMemory()
	history := []files{{"b/a": "1"}, {"b/a": "2", "b/folder/": ""}, {"b/a": "1"}}
	m.backUp(history[0])
	m.backUp(history[1])
	m.pruneDaily(1)
	m.advance(-30 * day)
	m.backUp(history[2])
	check(t, verifyAll(m.open(), history, requiredRuns{2, 3}))
	m.pruneDaily(1)
	check(t, verifyAll(m.open(), history, requiredRuns{3}))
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
		check(t, verifyAll(m.open(), history, requiredRuns{max(1, night-1), night}))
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

	// The list of the file's chunks is damaged only while Prune runs. The chunks must still be there
	// afterwards.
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

		// The index loses run 2, or both runs.
		for _, id := range m.names(indexPrefix) {
			if isWhole || !slices.Contains(first, id) {
				delete(m.blobs, id)
				delete(m.blobs, copyPrefix+id)
			}
		}

		// The large file of run 2 is spared until two later runs exist, when it would have been pruned anyway.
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

	// A release works in a full destination.
	m.limit = m.totalSize("")
	check(t, m.open().Release(ctx, first.ID))

	// Begin restores the reserve that the release has used. Then the destination is full again.
	m.limit = 0
	must(m.open().Begin(ctx, "cluster", m.now))
	m.limit = m.totalSize("")

	// The first attempt must fail, and pruning must make room by the fourth.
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
	check(t, verifyAll(m.open(), history, requiredRuns{2, 3}))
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
	check(t, verifyAll(m.open(), history, requiredRuns{1, 2}))
}

// The index loses run 2 of three. Its content must stay until it is released, if it is a kept or a monthly run.
func TestPruneSparesOldUnindexedRun(t *testing.T) {
	for name, tt := range map[string]struct {
		isKept    bool
		untilNext time.Duration
		wantLost  []int
	}{
		"kept":              {true, day, []int{2}},
		"last of its month": {false, 31 * day, []int{2}},
		"neither":           {false, day, nil},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMemory()
			first := m.backUp(files{"b/a": "1"})
			before := m.names(indexPrefix)
			m.advance(31 * day)
			second := m.backUp(files{"b/a": noise(100 << 10)})
			for _, id := range m.names(indexPrefix) {
				if !slices.Contains(before, id) {
					delete(m.blobs, id)
					delete(m.blobs, copyPrefix+id)
				}
			}
			m.advance(tt.untilNext)
			outcome := Outcome{Complete: true}
			if tt.isKept {
				outcome.Keep = []RunID{second.ID}
			}
			must(backUp(m.open(), files{"b/a": "3"}, outcome))

			expectLost := func(want []int) {
				t.Helper()
				m.advance(day)
				lost := numbers(must(m.open().Prune(ctx, 1, first.ID)).Lost)
				if isSpared := m.totalSize("p") > 100<<10; !slices.Equal(lost, want) || isSpared != (want != nil) {
					t.Fatalf("runs %v are reported as lost, want %v; content spared: %v", lost, want, isSpared)
				}
			}
			expectLost(tt.wantLost)
			must(m.open().ReleaseLost(ctx, []int{2}))
			expectLost(nil)
		})
	}
}

// The owner prunes once with a lower number than the timer, as a full destination advises. The packs of the removed run
// outlast their index entries if they are repacked or still young, and must not pass for those of a lost run.
func TestPrunedRunIsNotLost(t *testing.T) {
	for name, interval := range map[string]time.Duration{"repacked": day, "young": 13 * time.Hour} {
		t.Run(name, func(t *testing.T) {
			m, history := newMemory(), []files{{"b/shared/a": "1"}, {"b/shared/a": "1"}}
			for i := range 400 { // their metadata makes the pack sparse once they have gone
				history[0][fmt.Sprint("b/old/", i)] = fmt.Sprint(i)
			}
			m.backUp(history[0])
			m.backUp(history[1])
			must(m.open().Prune(ctx, 1))

			for range 5 {
				m.advance(interval)
				if lost := must(m.open().Prune(ctx, 30)).Lost; len(lost) > 0 {
					t.Fatalf("runs %v are reported as lost", numbers(lost))
				}
			}
			check(t, verifyAll(m.open(), history, requiredRuns{2}))
		})
	}
}
