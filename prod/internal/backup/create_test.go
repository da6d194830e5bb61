package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/contentapi"
	"granary/core/mail"
	"granary/prod/internal/backup/contents"
	"granary/prod/internal/backup/repository"
	"granary/sim/testtier"
)

func newItem(sk, value string) contents.Item {
	return contents.Item{PK: "p", SK: sk, Values: [][]byte{[]byte(value)}}
}

func TestRunReadsOnlyChanges(t *testing.T) {
	f := newFixture(t)
	for _, key := range []string{"deleted", "marked", "overwritten", "same", "tagged", "versioned"} {
		f.put(key, "1")
	}
	f.items = []contents.Item{newItem("a", "1"), newItem("b", "1"), newItem("c", "1"), newItem("z", "1")}
	f.createCompleteRun()

	// Without any change, the listing suffices.
	report := f.createCompleteRun()
	f.expectEqual("unchanged run", report.Buckets[0].Objects, Changes{Total: 6})
	f.expectEqual("its requests", append(f.reads, f.stats...), "[]")

	// Change the objects and items in various ways. Only new content is read, and new tags cost one stat.
	delete(f.keys, "deleted")
	f.put("added", "2")
	f.putDeleteMarker("marked")
	f.put("versioned", "2")
	f.overwrite("overwritten", "2")
	tagged := f.keys["tagged"][0]
	tagged.State, tagged.Headers = "1", []contents.Header{{Name: "X-Amz-Tagging", Value: "tag"}}
	f.items = []contents.Item{newItem("b", "2"), newItem("c", "1"), newItem("d", "1")}
	b := f.createCompleteRun().Buckets[0]
	f.expectEqual("objects", b.Objects, Changes{Total: 5, Added: 1, Changed: 3, Removed: 2})
	f.expectEqual("items", b.Items, Changes{Total: 3, Added: 1, Changed: 1, Removed: 2})
	f.expectEqual("reads", f.reads, "[added overwritten versioned]")
	f.expectEqual("stats", f.stats, "[tagged]")

	// The last run is complete in itself, although it has read only the changes.
	restored := f.restoreAll()
	f.expectEqual("restored versions", restored, f.fakeCluster)
	f.expectEqual("restored items", restored.items, f.items)
}

func TestKeysThatChangeDuringRun(t *testing.T) {
	f := newFixture(t)
	keys := []string{"erased", "marked", "reverted"}
	for _, key := range keys {
		f.put(key, "1")
		f.put(key, "2")
	}
	f.createCompleteRun()

	// The next run lists version 3 of each key, but all of those have gone when it reads them. It must save
	// what is current instead, and must not make version 2 current.
	for _, key := range keys {
		f.put(key, "3")
	}
	f.overwrite("overwritten", "3")
	f.afterList = func() {
		delete(f.keys, "erased")
		f.keys["marked"], f.keys["reverted"] = f.keys["marked"][1:], f.keys["reverted"][2:]
		f.putDeleteMarker("marked")
		f.overwrite("overwritten", "4")
	}
	f.createCompleteRun()
	f.expectEqual("restored", f.restoreAll(), "marked=-,2,1 overwritten=4 reverted=1")

	// The bucket is deleted and created again after every listing. The run gives up, and does not pass off the
	// old objects as those of the new bucket.
	var recreate func()
	recreate = func() { f.bucketID, f.afterList = f.bucketID+"1", recreate }
	f.afterList = recreate
	report := f.createRun(wantProblems{unsaved: 1})
	f.expectEqual("notes", report.Notes.Count, 1)
	f.expectEqual("under the settings of a later bucket", f.restoreAll(), "")
}

// In each case, the first listing of a run finds neither the source of a move nor its target.
func TestMovesDuringRun(t *testing.T) {
	testtier.SkipSlow(t)
	for name, removeSource := range map[string]func(*fixture){
		"first run": func(f *fixture) { delete(f.keys, "z") },
		"removed":   func(f *fixture) { f.createCompleteRun(); delete(f.keys, "z") },
		"marked":    func(f *fixture) { f.createCompleteRun(); f.putDeleteMarker("z") },
		"never saved": func(f *fixture) {
			delete(f.keys, "z")
			f.createCompleteRun()
			f.putDeleteMarker("z").Renamed = true
		},
	} {
		f := newFixture(t)
		f.put("z", "moved")
		removeSource(f)
		f.put("new", "1")

		// The target appears after the listing. The run must find it, without reading any object twice.
		f.afterList = func() { f.put("a", "moved").Former = []contents.Former{{Key: "z"}} }
		report := f.createCompleteRun()
		f.expectEqual(name+": notes", report.Notes.Count, 0)
		f.expectEqual(name+": reads", f.reads, "[a new]")
		f.expectEqual(name, f.restoreAll(), f.fakeCluster)
	}
}

func TestMoveOutOfDeletedBucket(t *testing.T) {
	f := newFixture(t)
	f.aliases = []bucketapi.Bucket{{Name: "a", ID: "2"}}
	f.put("file", "1")
	f.createCompleteRun()

	// Once both buckets have been listed, an object appears in "b", and "a" is deleted. The second attempt must
	// save that object, and not repeat the rereads of the first.
	f.options.RereadRuns = 1
	f.afterList = func() {
		f.afterList = func() { f.put("moved", "1"); f.aliases = nil }
	}
	f.createCompleteRun()
	f.expectEqual("one reread in each bucket", f.reads, "[file file moved]")
	f.expectEqual("restored", f.restoreAll(), "file=1 moved=1")
}

func TestRunEndsDespiteConstantChanges(t *testing.T) {
	testtier.SkipSlow(t)
	for _, moves := range []bool{false, true} {
		f, listings := newFixture(t), 0
		f.createCompleteRun()
		f.put("0", "first")

		// After every listing, the only object gets another key. That looks like a move only if it keeps its
		// ETag.
		var change func()
		change = func() {
			listings++
			clear(f.keys)
			if v := f.put(fmt.Sprint(listings), "first"); !moves {
				v.ETag = "other"
			}
			f.afterList = change
		}
		f.afterList = change
		report := f.createCompleteRun()
		f.expectEqual("the run names a missed object", report.Notes.Count == 1, moves)
		f.expectEqual("it was repeated", listings > 2, moves)
	}
}

func TestFailedRereadIsRepeated(t *testing.T) {
	testtier.SkipSlow(t)
	for _, isMail := range []bool{false, true} {
		f, unavailable := newFixture(t), errors.New("unavailable")
		if isMail {
			f.aliases = []bucketapi.Bucket{{Name: mail.DirectoryBucket, ID: "2", Owner: mail.AccessKeyID}}
		}
		v := f.put("raw/1", "1")
		v.State = "" // as for any version whose attributes have never changed
		report := f.createCompleteRun()
		f.expectEqual("a note on mail", report.Notes.Count == 1, isMail)

		// One failed reread may be an outage, so it is not a loss yet.
		v.readErr, f.options.RereadRuns = unavailable, 1
		f.createRun(wantProblems{unsaved: 1})
		f.expectEqual("kept without a loss", f.keptRuns(), "[]")

		// Later runs try again even though no reread is due, and now any failure counts as a loss.
		f.options.RereadRuns = 0
		for range 2 {
			v.readErr = unavailable // as for a corrupt block that nobody has marked as lost
			f.createRun(wantProblems{losses: 1})
			v.readErr = contents.ErrLost
			f.createRun(wantProblems{losses: 1})
		}

		// Once the object is repaired, runs succeed. The four failures have kept only the run before the first
		// of them.
		v.readErr = nil
		f.createCompleteRun()
		f.expectEqual("kept for one loss", f.keptRuns(), "[2]")
	}
}

func TestUnreadableObjects(t *testing.T) {
	f := newFixture(t)
	f.put("encrypted", "replaced")
	f.put("encrypted", "secret").readErr = contents.ErrEncrypted
	f.put("lost/a", "1").readErr = contents.ErrLost
	f.put("sound", "1")

	// Every run reports both objects. A restore hides the replaced version behind a delete marker.
	f.createRun(wantProblems{unsaved: 2})
	f.createRun(wantProblems{unsaved: 2})
	f.expectEqual("restored", f.restoreAll(), "encrypted=-,replaced sound=1")

	// Once they are excluded, the run is complete, and does not try to read them.
	f.options.Exclude = Exclusions{SSEC: true, Paths: []Selector{{"b", "lost/"}}}
	f.createCompleteRun()
	f.expectEqual("reads", f.reads, "[]")
	f.expectEqual("restored", f.restoreAll(), "encrypted=-,replaced sound=1")
}

// A version that vanishes, or whose lock is shortened, is a loss only while it is under a compliance lock.
func TestVanishedVersions(t *testing.T) {
	testtier.SkipSlow(t)
	compliance := contentapi.Lock{Mode: "COMPLIANCE", Until: testTime.Add(time.Hour)}
	remove := func(f *fixture) { delete(f.keys, "locked") }
	for name, c := range map[string]struct {
		lock     contentapi.Lock
		change   func(*fixture)
		wantKept []int // the numbers of the runs
	}{
		"version": {compliance, remove, []int{1}},
		"bucket":  {compliance, func(f *fixture) { f.bucketID = "" }, []int{1}},
		"lock": {compliance, func(f *fixture) {
			f.keys["locked"][0].State, f.keys["locked"][0].Lock.Until = "1", testTime
		}, []int{1}},
		"behind a failed listing": {compliance, func(f *fixture) {
			f.listErr = errors.New("unavailable")
			f.createRun(wantProblems{unsaved: 1})
			f.listErr = nil
			remove(f)
		}, []int{1}},
		"saved only by a partial run": {compliance, func(f *fixture) {
			f.put("added", "1").Lock, f.listErr = compliance, errors.New("unavailable")
			f.createRun(wantProblems{unsaved: 1})
			f.listErr = nil
			delete(f.keys, "added")
		}, []int{2}},
		"expired":    {contentapi.Lock{Mode: "COMPLIANCE", Until: testTime}, remove, nil},
		"governance": {contentapi.Lock{Mode: "GOVERNANCE", Until: compliance.Until}, remove, nil},
		"marker":     {compliance, func(f *fixture) { f.putDeleteMarker("locked") }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.put("first", "1")
			f.put("locked", "1").Lock = c.lock
			f.createCompleteRun()

			// Only the first run after the change reports the loss, but the last run that had the version stays
			// kept.
			c.change(f)
			f.createRun(wantProblems{losses: len(c.wantKept)})
			f.createCompleteRun()
			f.expectEqual("kept runs", f.keptRuns(), c.wantKept)
		})
	}
}

func TestRereading(t *testing.T) {
	f := newFixture(t)
	for i := range 10 {
		f.put(fmt.Sprint(i), "1")
	}
	f.options.RereadRuns = 3
	f.createCompleteRun()
	all, saved := f.reads, f.String()

	// Runs 2 to 4 together reread each object exactly once.
	var reread []string
	for range 3 {
		f.createCompleteRun()
		reread = append(reread, f.reads...)
	}
	f.expectEqual("reread in three runs", slices.Sorted(slices.Values(reread)), all)

	// One object silently changes its content, and another is lost. Run 5 finds both, and run 6 reports them
	// again although no reread is due. The backup retains the original content.
	f.keys["1"][0].text, f.keys["2"][0].readErr = "2", contents.ErrLost
	f.options.RereadRuns = 1
	f.createRun(wantProblems{losses: 2})
	f.options.RereadRuns = 0
	f.createRun(wantProblems{losses: 2})
	f.expectEqual("kept runs", f.keptRuns(), "[4]")
	f.expectEqual("restored", f.restoreAll(), saved)

	// A repair of both ends the failures.
	f.keys["1"][0].text, f.keys["2"][0].readErr = "1", nil
	f.createCompleteRun()
}

func TestResumedRunContinuesRereading(t *testing.T) {
	f := newFixture(t)
	f.options.RereadRuns = 1
	f.put("a", "1")
	v := f.put("b", "2")
	f.createCompleteRun()
	v.readErr = contents.ErrLost

	// The cluster goes down after it has listed the first object.
	f.listErr = errors.New("connection refused")
	f.downErr = f.listErr
	if _, _, err := f.tryCreate(); err == nil {
		t.Fatal("the attempt has succeeded")
	}
	f.expectEqual("reread by the first attempt", f.reads, "[a]")

	// These attempts fail when they read the settings, which follow the objects. The checkpoint of the one
	// without rereads neither replaces the reread of "b", nor hides its loss later.
	f.listErr, f.downErr = nil, nil
	refused := errors.New("connection refused")
	for i, attempt := range []struct {
		rereadRuns int
		wantReads  string
	}{{0, "[]"}, {1, "[b]"}, {1, "[b]"}} {
		f.options.RereadRuns = attempt.rereadRuns
		f.afterList = func() { f.configErr = refused }
		if _, _, err := f.tryCreate(); !errors.Is(err, refused) {
			t.Fatalf("attempt %d has returned %v", i+2, err)
		}
		f.configErr = nil
		f.expectEqual(fmt.Sprint("reread by attempt ", i+2), f.reads, attempt.wantReads)
	}

	// The run reports the loss even if its last attempt has no reread due.
	f.options.RereadRuns = 0
	f.createRun(wantProblems{losses: 1})
	f.expectEqual("kept runs", f.keptRuns(), "[1]")
}

// A run merges only the newest checkpoints, so short attempts can displace the one that records a loss.
func TestResumedRunRemembersLoss(t *testing.T) {
	f := newFixture(t)
	f.put("a", "1")
	v := f.put("b", "2")
	f.createCompleteRun()
	v.readErr = contents.ErrLost

	refused := errors.New("connection refused")
	for attempt := range 1 + checkpointsMax {
		f.options.RereadRuns = 1
		f.afterList = func() { f.configErr = refused }
		if attempt > 0 { // these attempts end at the first object
			f.options.RereadRuns, f.afterList = 0, nil
			f.listErr, f.downErr = refused, refused
		}
		if _, _, err := f.tryCreate(); !errors.Is(err, refused) {
			t.Fatalf("attempt %d has returned %v", attempt+1, err)
		}
		f.configErr = nil
	}

	f.listErr, f.downErr = nil, nil
	f.createRun(wantProblems{losses: 1})
}

// After the loss of the newest run, a checkpoint can follow another run than the one that is being written does.
func TestCheckpointOfLaterRunIsIgnored(t *testing.T) {
	f := newFixture(t)
	listMetadata := func() []string {
		paths, err := filepath.Glob(filepath.Join(f.destination.Location, "[qx]", "*", "*"))
		f.must(err)
		return paths
	}
	v := f.put("a", "1")
	f.put("z", "moved")
	f.createCompleteRun()
	ofFirstRun := listMetadata()
	f.createCompleteRun()
	ofSecondRun := slices.DeleteFunc(listMetadata(), func(p string) bool { return slices.Contains(ofFirstRun, p) })

	f.options.RereadRuns = 1
	refused := errors.New("connection refused")
	f.afterList = func() { f.configErr = refused }
	if _, _, err := f.tryCreate(); !errors.Is(err, refused) {
		t.Fatalf("the attempt has returned %v", err)
	}
	f.configErr = nil
	for _, path := range ofSecondRun {
		f.must(os.Remove(path))
	}
	f.expectEqual("remaining runs", len(f.listRuns()), 1)

	// The checkpoint proves no reread, and the run does not search it for the target of this move.
	delete(f.keys, "z")
	f.put("y", "moved")
	v.readErr = contents.ErrLost
	report := f.createRun(wantProblems{losses: 1})
	f.expectEqual("reads", f.reads, "[a y]")
	f.expectEqual("notes", report.Notes.First, "[]")

	// The checkpoint's record of "a" is older than the loss, and must not hide it from the next run.
	f.createRun(wantProblems{losses: 1})
}

// Version 0.5 wrote checkpoints without a summary.
func TestCheckpointWithoutSummaryResumesOnlyFirstRun(t *testing.T) {
	for _, test := range []struct {
		number   int
		previous repository.RunID
		want     bool
	}{{1, "", true}, {2, "", false}, {2, "first", false}} {
		if got := followsRun(repository.Run{Number: test.number}, test.previous); got != test.want {
			t.Errorf("a checkpoint of run %d follows %q: %v", test.number, test.previous, got)
		}
	}
}

func TestRestoreOnTopOfLostVersionEndsFailures(t *testing.T) {
	f := newFixture(t)
	f.options.RereadRuns = 1
	old, current := f.put("a", "1"), f.put("a", "2")
	f.createCompleteRun()

	// Both versions are lost. The noncurrent one fails only the first run, and the current one every run.
	old.readErr, current.readErr = contents.ErrLost, contents.ErrLost
	f.createRun(wantProblems{losses: 2})
	f.createRun(wantProblems{losses: 1})

	// A restore puts a new version on top. The lost ones are then only noted, and the backup still has them.
	f.put("a", "2")
	report := f.createCompleteRun()
	f.expectEqual("notes", report.Notes.Count, 2)
	f.expectEqual("kept runs", f.keptRuns(), "[1]")
	f.expectEqual("restored", f.restoreAll(), "a=2,2,1")

	// A failure that does not prove a loss counts as one when it is repeated, even if the version has been
	// replaced by then. That too fails only one further run.
	f.keys["a"][0].readErr = errors.New("corrupt block")
	f.createRun(wantProblems{unsaved: 1})
	f.put("a", "2")
	f.createRun(wantProblems{losses: 1})
	f.createCompleteRun()
}

func TestOnlyRestoredClusterContinuesBackup(t *testing.T) {
	f := newFixture(t)
	for _, key := range []string{"a", "a", "b"} {
		f.put(key, "1").Lock = contentapi.Lock{Mode: "COMPLIANCE", Until: testTime.Add(time.Hour)}
	}
	f.createCompleteRun()

	// Having the same objects does not entitle another cluster to add a run.
	f.fakeCluster = f.restoreAll()
	if _, _, err := f.tryCreate(); !errors.Is(err, ErrOtherCluster) {
		t.Fatalf("another cluster: %v", err)
	}

	// A restored cluster may. Its versions have new IDs, but are neither read again nor reported as lost.
	f.config.RestoredFrom = []string{"A"}
	f.put("a", "2")
	report := f.createCompleteRun()
	f.expectEqual("changes", report.Buckets[0].Objects, Changes{Total: 2, Changed: 1})
	f.expectEqual("reads", f.reads, "[a]")
	report = f.createCompleteRun()
	f.expectEqual("later changes", report.Buckets[0].Objects, Changes{Total: 2})
}

func TestFailedRunResumes(t *testing.T) {
	f := newFixture(t)
	f.put("a", "1")
	f.put("b", "2")

	// The node goes down after it has listed "a", so no run is committed.
	down := errors.New("the node is down")
	f.listErr, f.downErr = down, down
	if _, _, err := f.tryCreate(); !errors.Is(err, down) {
		t.Fatal(err)
	}
	f.expectEqual("runs", len(f.listRuns()), 0)

	// The next attempt takes "a" from the checkpoint.
	f.listErr, f.downErr = nil, nil
	report := f.createCompleteRun()
	f.expectEqual("changes", report.Buckets[0].Objects, Changes{Total: 2, Added: 2})
	f.expectEqual("reads", f.reads, "[b]")
	f.expectEqual("restored", f.restoreAll(), f.fakeCluster)
}

func TestInterruptedCommitKeepsUploads(t *testing.T) {
	f := newFixture(t)
	f.createCompleteRun()
	f.put("a", "1")

	// A run without locks and deletions reads the clock twice: at its start, and just before its commit.
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	f.options.Now = func() time.Time {
		if slices.Contains(f.reads, "a") {
			interrupt()
		}
		return testTime
	}
	f.reopen()
	run, _, err := Create(ctx, f.repo, f.fakeCluster, f.options)
	f.must(err)

	f.expectEqual("interruption", ctx.Err(), context.Canceled)
	f.expectEqual("complete", run.Complete, true)
	f.expectEqual("restored", f.restoreAll(), f.fakeCluster)
}

func TestRunAfterLossOfPacks(t *testing.T) {
	f := newFixture(t)
	f.put("a", "1")
	f.createCompleteRun()
	packs, _ := filepath.Glob(filepath.Join(f.destination.Location, "p*"))
	f.put("b", "2")
	f.createCompleteRun()

	// The backup loses the content of "a". The next run must not rely on it, although the object is unchanged.
	for _, path := range packs {
		f.must(os.RemoveAll(path))
	}
	f.createCompleteRun()
	f.expectEqual("a was read again", slices.Contains(f.reads, "a"), true)
	f.expectEqual("restored", f.restoreAll(), f.fakeCluster)
}

func TestNewExclusionKeepsEarlierRun(t *testing.T) {
	f := newFixture(t)
	f.put("dir/a", "1").Lock = contentapi.Lock{Mode: "COMPLIANCE", Until: testTime.Add(time.Hour)}
	f.put("other", "1")
	f.createCompleteRun()

	for _, step := range []struct {
		exclude   Selector
		wantNotes int
	}{
		{exclude: Selector{"typo", ""}, wantNotes: 1}, // run 2: there is no such bucket
		{exclude: Selector{"b", "d"}, wantNotes: 0},   // run 3: "d" does not match "dir/a"
		{exclude: Selector{"b", "dir"}, wantNotes: 1}, // run 4 leaves out "dir/a", and keeps run 3
		{exclude: Selector{"b", "dir"}, wantNotes: 0}, // run 5: nothing new is excluded
		{exclude: Selector{"b", ""}, wantNotes: 1},    // run 6 leaves out "other", and keeps run 5
		{exclude: Selector{"b", ""}, wantNotes: 0},
	} {
		f.options.Exclude.Paths = []Selector{step.exclude}
		report := f.createCompleteRun()
		f.expectEqual("notes for "+step.exclude.String(), report.Notes.Count, step.wantNotes)
	}
	f.expectEqual("kept runs", f.keptRuns(), "[3 5]")
}

func TestBucketCreatedDuringRun(t *testing.T) {
	f, dir := newFixture(t), t.TempDir()
	f.put("file", "1")
	f.afterList = func() { f.aliases = []bucketapi.Bucket{{Name: "a", ID: "2"}} }
	f.createCompleteRun()
	f.must(f.openNewest().RestoreToDirectory(t.Context(), dir, DirectoryOptions{}))
	f.expectEqual("restored", f.readTree(dir+"/a"), "[1]")
}
