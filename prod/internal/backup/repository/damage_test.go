package repository

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/format"

	"granary/sim/testtier"

	s3client "granary/core/s3/client"
)

// TestEveryBlobDamaged damages each blob in turn. Check must name it, every run must stay listed, only a pack may
// prevent a restore, and saving the same files again must repair the earlier runs too.
func TestEveryBlobDamaged(t *testing.T) {
	testtier.SkipSlow(t)
	base := newMemory()
	history := []files{{"b/a": "1", "b/d/e": "2"}, {"b/a": "1", "b/d/e": "3"}}
	for _, f := range history {
		base.backUp(f)
	}
	must(base.open().Prune(ctx, 2))
	delete(base.blobs, clockBlob)
	delete(base.blobs, reserveBlob)
	for name, damage := range map[string]func(*memory, blob.ID){
		"removed":   func(m *memory, id blob.ID) { delete(m.blobs, id) },
		"emptied":   func(m *memory, id blob.ID) { m.blobs[id] = nil },
		"shortened": func(m *memory, id blob.ID) { m.blobs[id] = m.blobs[id][:len(m.blobs[id])-3] },
		"header":    func(m *memory, id blob.ID) { m.flip(id, 0) },
		"content":   func(m *memory, id blob.ID) { m.flip(id, min(40, len(m.blobs[id])-1)) },
		"middle":    func(m *memory, id blob.ID) { m.flip(id, len(m.blobs[id])/2) },
	} {
		for _, id := range base.names("") {
			t.Run(fmt.Sprintf("%s/%.2s", name, id), func(t *testing.T) {
				m := base.clone()
				damage(m, id)
				report, err := m.open().Check(ctx, nil)
				named := string(id)
				if id == keysBlob { // after a harmless change, either copy may be the original
					named = ".repository"
				}
				if name != "removed" || id[:1] != copyPrefix { // which an interruption can cause too
					wantError(t, err, ErrDamaged)
					if len(report.Problems) != 1 || !strings.Contains(report.Problems[0], named) {
						t.Errorf("problems: %q", report.Problems)
					}
				}
				r := m.open()
				for i, run := range must(r.Runs(ctx)) {
					err := verifyRun(r, run, history[i])
					isRun := func(d DamagedRun) bool { return d.Run.ID == run.ID }
					reported := slices.ContainsFunc(report.Damaged, isRun)
					if err != nil && !(errors.Is(err, ErrDamaged) && reported && isPack(id)) {
						t.Errorf("run %d: %v; reported: %v", run.Number, err, reported)
					}
				}
				for _, f := range history {
					m.backUp(f)
				}
				check(t, verifyAll(m.open(), slices.Concat(history, history), requiredRuns{1, 2, 3, 4}))
			})
		}
	}
}

func TestNewRunReplacesLostPack(t *testing.T) {
	base, f := newMemory(), files{"b/a": "1"}
	base.backUp(f)
	for _, pack := range append(base.names("p"), base.names("q")...) {
		m := base.clone()
		delete(m.blobs, pack)
		m.backUp(f)
		check(t, verifyAll(m.open(), []files{f, f}, requiredRuns{1, 2}))
	}
}

func TestRunReplacesChunkListThatItFindsDamaged(t *testing.T) {
	m, body := newMemory(), noise(4<<20+1)
	w := must(m.open().Begin(ctx, "cluster", m.now))
	id := must(w.WriteContent(ctx, strings.NewReader(body), -1))
	check(t, w.Checkpoint(ctx))
	list, _ := must(id.parse()).IndexObjectID()
	chunk, _, _ := list.ContentID()
	info := must(w.r.contents.ContentInfo(ctx, chunk))
	m.flip(info.PackBlobID, int(info.PackOffset))
	w = must(m.open().Begin(ctx, "cluster", m.now))
	if must(w.HasContent(ctx, id)) {
		t.Error("damaged content is present")
	}
	check(t, writeFiles(w, files{"b/a": body}))
	run := must(w.Commit(ctx, Outcome{}))
	check(t, verifyRun(m.open(), run, files{"b/a": body}))
}

func TestPassingFaultsDropNothing(t *testing.T) {
	for _, faulty := range []string{"entry", "size", "read", "bytes"} {
		m := newMemory()
		m.backUp(files{"b/a": "1"})
		check(t, m.open().ensureReserve(ctx, repackBytesMax))
		before, failed := m.names(""), false
		m.hook = func(op string, id blob.ID) error {
			if id[0] == 'p' && (op == "entry" || (op == faulty && !failed)) {
				failed = failed || op == faulty
				return errInjected
			}
			return nil
		}
		m.open().Begin(ctx, "cluster", m.now)
		if !failed || !slices.Equal(before, m.names("")) {
			t.Errorf("%s: injected: %v; blobs %v became %v", faulty, failed, before, m.names(""))
		}
	}
}

func TestCheckContinuesAfterUnreadablePack(t *testing.T) {
	m := newMemory()
	m.backUp(files{"b/a": "1"})
	bad := m.names("p")[0]
	m.backUp(files{"b/a": "2"})
	m.hook = func(op string, id blob.ID) error {
		if op == "read" && id == bad {
			return syscall.EIO
		}
		return nil
	}
	report, err := m.open().Check(ctx, nil)
	wantError(t, err, ErrDamaged)
	if len(report.Damaged) != 1 || !slices.Equal(report.Damaged[0].Paths, []string{"current/b/a"}) {
		t.Errorf("report: %+v", report)
	}
}

func TestUnreadablePacks(t *testing.T) {
	base, f := newMemory(), files{"b/a": "1"}
	base.backUp(f)
	for _, bad := range append(base.names("p"), base.names("q")...) {
		m := base.clone()
		m.hook = func(op string, id blob.ID) error {
			if op == "read" && id == bad && m.blobs[id] != nil {
				return syscall.EIO
			}
			return nil
		}
		if runs := must(m.open().Runs(ctx)); len(runs) != 1 {
			t.Errorf("runs: %v", runs)
		}
		if bad[0] == 'q' {
			wantError(t, errorOf(m.open().Prune(ctx, 1)), syscall.EIO)
		}
		wantError(t, errorOf(m.open().Check(ctx, nil)), ErrDamaged)
		if _, err := backUp(m.open(), f, Outcome{}); !strings.Contains(fmt.Sprint(err), "move the file out") {
			t.Errorf("a run ended with: %v", err)
		}
		delete(m.blobs, bad)
		m.backUp(f)
		check(t, verifyAll(m.open(), []files{f, f}, requiredRuns{1, 2}))
	}
}

func TestLostIndex(t *testing.T) {
	m, f := newMemory(), files{"b/a": "1"}
	m.backUp(f)
	for _, id := range m.names(indexPrefix) {
		delete(m.blobs, id)
	}
	check(t, verifyRun(m.open(), must(m.open().Runs(ctx))[0], f))
	for _, id := range m.names(indexPrefix) {
		delete(m.blobs, id)
		delete(m.blobs, copyPrefix+id)
	}
	wantError(t, errorOf(m.open().Check(ctx, nil)), ErrNoRuns)
	wantError(t, errorOf(m.open().Prune(ctx, 1)), ErrNoRuns)
}

func TestLostKeysOnReadOnlyMedium(t *testing.T) {
	m, f := newMemory(), files{"b/a": "1"}
	run := m.backUp(f)
	delete(m.blobs, keysBlob)
	r := must(openRepository(ctx, m, Options{Passphrase: passphrase, ReadOnly: true}, false, time.Now))
	check(t, verifyRun(r, run, f))
	m.hook = func(op string, _ blob.ID) error { return map[string]error{"write": syscall.EROFS}[op] }
	wantError(t, errorOf(m.open().Check(ctx, nil)), ErrDamaged)
	m.hook = noFaults
	wantError(t, errorOf(m.connect(true)), ErrExists)
	check(t, verifyAll(m.open(), []files{f}, requiredRuns{1}))
}

func TestUnreadableKeys(t *testing.T) {
	for _, bad := range []blob.ID{keysBlob, keysCopyBlob} {
		m, f := newMemory(), files{"b/a": "1"}
		m.backUp(f)
		pack := m.names("p")[0]
		unreadable := map[blob.ID]bool{bad: true, pack: true}
		m.hook = func(op string, id blob.ID) error {
			if op == "write" {
				delete(unreadable, id)
			} else if op == "read" && unreadable[id] {
				return syscall.EIO
			}
			return nil
		}
		r := must(openRepository(ctx, m, Options{Passphrase: passphrase, ReadOnly: true}, false, time.Now))
		if report, err := r.Check(ctx, nil); !errors.Is(err, ErrDamaged) || len(report.Problems) != 2 {
			t.Errorf("%s: %v, problems: %q", bad, err, report.Problems)
		}
		delete(unreadable, pack)
		check(t, errorOf(backUp(m.open(), f, Outcome{Complete: true})))
		check(t, verifyAll(m.open(), []files{f, f}, requiredRuns{1, 2}))
	}
}

// Kopia changes the passphrase of only one copy of the keys. A run with the old passphrase must not undo that.
func TestChangedPassphrase(t *testing.T) {
	m, f := newMemory(), files{"b/a": "1"}
	m.backUp(f)
	changed := &singleBlob{id: keysBlob, data: m.blobs[keysBlob]}
	check(t, must(format.NewManager(ctx, changed, "", time.Hour, passphrase, time.Now)).ChangePassword(ctx, "new"))
	m.blobs[keysBlob] = changed.data
	m.backUp(f)

	r, err := openRepository(ctx, m, Options{Passphrase: "new"}, false, time.Now)
	check(t, err)
	check(t, verifyAll(r, []files{f, f}, requiredRuns{1, 2}))
	wantError(t, errorOf(m.connect(false)), ErrPassphrase)
}

// interruptEverywhere runs a command on copies of base, and makes each of its operations in turn the point at which the
// process dies, the destination fills up, or a single request fails.
func interruptEverywhere(t *testing.T, base *memory, command func(*Repository) error,
	verify func(*memory, error) error) {
	for _, mode := range []string{"killed", "full", "once"} {
		for at, reached := 1, true; reached; at++ {
			m, n := base.clone(), 0
			m.hook = func(op string, _ blob.ID) error {
				counts := op == "write" || (op == "remove" && mode != "full") ||
					(mode == "once" && op != "entry" && op != "bytes")
				if counts {
					n++
				}
				if counts && (n == at || (n > at && mode != "once")) {
					return errInjected
				}
				return nil
			}
			r, err := m.connect(false)
			if err == nil {
				err = command(r)
			}
			reached, m.hook = n >= at, noFaults
			if err != nil {
				wantError(t, err, errInjected)
			}
			if err := verify(m, err); err != nil {
				t.Fatalf("%s at operation %d: %v", mode, at, err)
			}
		}
	}
}

func TestInterruptedFirstRun(t *testing.T) {
	f := files{"b/a": "1"}
	command := func(r *Repository) error { return errorOf(backUp(r, f, Outcome{Complete: true})) }
	interruptEverywhere(t, newMemory(), command, func(m *memory, _ error) error {
		if r, err := m.connect(true); !errors.Is(err, ErrExists) {
			check(t, command(must(r, err)))
		}
		return verifyAll(m.open(), []files{f}, requiredRuns{1})
	})
}

func TestInterruptedRun(t *testing.T) {
	testtier.SkipSlow(t)
	base, f := newMemory(), files{"b/a": "1", "b/b": "2"}
	history := []files{{"b/a": "1", "b/old": "0"}, f, f}
	first := base.backUp(history[0])
	base.flip(base.names("p")[0], 0) // the run has to move this pack's chunks
	wantError(t, errorOf(base.open().Check(ctx, nil)), ErrDamaged)
	command := func(r *Repository) error { return errorOf(backUp(r, f, Outcome{Keep: []RunID{first.ID}})) }
	interruptEverywhere(t, base, command, func(m *memory, err error) error {
		r := m.open()
		if runs := must(r.Runs(ctx)); runs[0].Kept != (len(runs) == 2) || (err == nil && len(runs) != 2) {
			return fmt.Errorf("runs: %+v", runs)
		}
		return errors.Join(verifyRun(r, first, history[0]), command(r),
			verifyAll(m.open(), history, requiredRuns{1, 2}))
	})
}

func TestInterruptedPrune(t *testing.T) {
	testtier.SkipSlow(t)
	base := newMemory()
	history := []files{{"b/a": "1", "b/old": noise(50 << 10)}, {"b/a": "1", "b/b": "2"}}
	for _, f := range history {
		base.backUp(f)
	}
	command := func(r *Repository) error { return errorOf(r.Prune(ctx, 1)) }
	for range 3 { // these delete chunks, repack, and remove packs
		base.advance(day)
		interruptEverywhere(t, base, command, func(m *memory, _ error) error {
			err := verifyAll(m.open(), history, requiredRuns{2})
			m.advance(5 * day)
			return errors.Join(err, command(m.open()), verifyAll(m.open(), history, requiredRuns{2}))
		})
		check(t, command(base.open()))
	}
	if base.totalSize("p") > 20<<10 {
		t.Errorf("no space was freed: %v", slices.Sorted(maps.Keys(base.blobs)))
	}
}

// TestFailedListingEndsRun covers the listing of the index, which Kopia retries without limit.
func TestFailedListingEndsRun(t *testing.T) {
	m := newMemory()
	w := must(m.open().Begin(ctx, "cluster", m.now))
	m.hook = func(op string, _ blob.ID) error { return map[string]error{"list": errInjected}[op] }
	m.advance(time.Hour)
	wantError(t, errorOf(w.Commit(ctx, Outcome{})), errInjected)
}

// Packs that the provider has archived are no damage, and prevent no run.
func TestArchivedPacks(t *testing.T) {
	m, f := newMemory(), files{"b/a": "1"}
	m.backUp(f)
	archived := m.names("p")
	refusal := &s3client.Error{Status: http.StatusForbidden, Code: "InvalidObjectState"}
	m.hook = func(op string, id blob.ID) error {
		if op == "read" && slices.Contains(archived, id) {
			return refusal
		}
		return nil
	}

	report, err := m.open().Check(ctx, nil)
	if !errors.Is(err, refusal) || errors.Is(err, ErrDamaged) || len(report.Problems)+len(report.Damaged) > 0 {
		t.Errorf("the check ended with %+v, %v", report, err)
	}
	r := m.open()
	check(t, errorOf(r.VerifyShare(ctx, Share{Parts: 1})))
	wantError(t, r.Refusal(), refusal)
	later := files{"b/a": "1", "b/b": "2"}
	check(t, errorOf(backUp(r, later, Outcome{Complete: true})))

	// A run whose share has no such pack repeats the warning, until the pack is served again.
	r = m.open()
	check(t, errorOf(backUp(r, later, Outcome{Complete: true})))
	wantError(t, r.Refusal(), refusal)
	m.hook = noFaults
	r = m.open()
	check(t, errorOf(backUp(r, later, Outcome{Complete: true})))
	check(t, r.Refusal())
	check(t, verifyAll(m.open(), []files{f, later, later, later}, requiredRuns{1, 2, 3, 4}))
}
