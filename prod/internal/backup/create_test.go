package backup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"granary/core/api/admin/bucketapi"
	"granary/core/mail"
	"granary/prod/internal/backup/contents"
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
	f.create(0, 0)
	f.expect("unchanged run", f.create(0, 0).Buckets[0].Objects, Changes{Total: 6})
	f.expect("its requests", append(f.reads, f.stats...), "[]")

	delete(f.keys, "deleted")
	f.put("added", "2")
	f.put("marked", "-")
	f.put("versioned", "2")
	f.overwrite("overwritten", "2")
	tagged := f.keys["tagged"][0]
	tagged.State, tagged.Headers = "1", []contents.Header{{Name: "X-Amz-Tagging", Value: "tag"}}
	f.items = []contents.Item{newItem("b", "2"), newItem("c", "1"), newItem("d", "1")}
	b := f.create(0, 0).Buckets[0]
	f.expect("objects", b.Objects, Changes{Total: 5, Added: 1, Changed: 3, Removed: 2})
	f.expect("items", b.Items, Changes{Total: 3, Added: 1, Changed: 1, Removed: 2})
	f.expect("reads", f.reads, "[added overwritten versioned]")
	f.expect("stats", f.stats, "[tagged]")

	restored := f.restoreAll()
	f.expect("restored versions", restored, f.fakeCluster)
	f.expect("restored items", restored.items, f.items)
}

func TestKeysThatChangeDuringRun(t *testing.T) {
	f := newFixture(t)
	keys := []string{"erased", "marked", "reverted"}
	for _, key := range keys {
		f.put(key, "1")
		f.put(key, "2")
	}
	f.create(0, 0)
	for _, key := range keys {
		f.put(key, "3")
	}
	f.overwrite("overwritten", "3")
	f.afterList = func() {
		delete(f.keys, "erased")
		f.keys["marked"], f.keys["reverted"] = f.keys["marked"][1:], f.keys["reverted"][2:]
		f.put("marked", "-")
		f.overwrite("overwritten", "4")
	}
	f.create(0, 0)
	f.expect("restored", f.restoreAll(), "marked=-,2,1 overwritten=4 reverted=1")

	var recreate func()
	recreate = func() { f.bucketID, f.afterList = f.bucketID+"1", recreate }
	f.afterList = recreate
	f.expect("notes", f.create(1, 0).Notes.Count, 1)
	f.expect("under the settings of a later bucket", f.restoreAll(), "")
}

// In each case, the first listing of a run finds neither the source of a move nor its target.
func TestMovesDuringRun(t *testing.T) {
	for name, removeSource := range map[string]func(*fixture){
		"first run": func(f *fixture) { delete(f.keys, "z") },
		"removed":   func(f *fixture) { f.create(0, 0); delete(f.keys, "z") },
		"marked":    func(f *fixture) { f.create(0, 0); f.put("z", "-") },
		"never saved": func(f *fixture) {
			delete(f.keys, "z")
			f.create(0, 0)
			f.put("z", "-").Renamed = true
		},
	} {
		f := newFixture(t)
		f.put("z", "moved")
		removeSource(f)
		f.put("new", "1")
		f.afterList = func() { f.put("a", "moved").Former = []contents.Former{{Key: "z"}} }
		f.expect(name+": notes", f.create(0, 0).Notes.Count, 0)
		f.expect(name+": reads", f.reads, "[a new]")
		f.expect(name, f.restoreAll(), f.fakeCluster)
	}
}

func TestMoveOutOfDeletedBucket(t *testing.T) {
	f := newFixture(t)
	f.aliases = []bucketapi.Bucket{{Name: "a", ID: "2"}}
	f.put("file", "1")
	f.create(0, 0)
	f.options.RereadRuns = 1
	f.afterList = func() {
		f.afterList = func() { f.put("moved", "1"); f.aliases = nil }
	}
	f.create(0, 0)
	f.expect("one reread in each bucket", f.reads, "[file file moved]")
	f.expect("restored", f.restoreAll(), "file=1 moved=1")
}

func TestRunEndsDespiteConstantChanges(t *testing.T) {
	for _, moves := range []bool{false, true} {
		f, listings := newFixture(t), 0
		f.create(0, 0)
		f.put("0", "first")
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
		f.expect("the run names a missed object", f.create(0, 0).Notes.Count == 1, moves)
		f.expect("it was repeated", listings > 2, moves)
	}
}

func TestFailedRereadIsRepeated(t *testing.T) {
	for _, isMail := range []bool{false, true} {
		f, unavailable := newFixture(t), errors.New("unavailable")
		if isMail {
			f.aliases = []bucketapi.Bucket{{Name: mail.DirectoryBucket, ID: "2", Owner: mail.AccessKeyID}}
		}
		v := f.put("raw/1", "1")
		v.State = "" // as for any version whose attributes have never changed
		f.expect("a note on mail", f.create(0, 0).Notes.Count == 1, isMail)
		v.readErr, f.options.RereadRuns = unavailable, 1
		f.create(1, 0)
		f.expect("kept without a loss", f.keptRuns(), "[]")

		f.options.RereadRuns = 0
		for range 2 {
			v.readErr = unavailable // as for a corrupt block that nobody has marked as lost
			f.create(0, 1)
			v.readErr = contents.ErrLost
			f.create(0, 1)
		}
		v.readErr = nil
		f.create(0, 0)
		f.expect("kept for one loss", f.keptRuns(), "[2]")
	}
}

func TestUnreadableObjects(t *testing.T) {
	f := newFixture(t)
	f.put("encrypted", "replaced")
	f.put("encrypted", "secret").readErr = contents.ErrEncrypted
	f.put("lost/a", "1").readErr = contents.ErrLost
	f.put("sound", "1")
	f.create(2, 0)
	f.create(2, 0)
	f.expect("restored", f.restoreAll(), "encrypted=-,replaced sound=1")

	f.options.Exclude = Exclusions{SSEC: true, Paths: []Selector{{"b", "lost/"}}}
	f.create(0, 0)
	f.expect("reads", f.reads, "[]")
	f.expect("restored", f.restoreAll(), "encrypted=-,replaced sound=1")
}

func TestVanishedVersions(t *testing.T) {
	compliance := contents.Lock{Mode: "COMPLIANCE", Until: testTime.Add(time.Hour)}
	remove := func(f *fixture) { delete(f.keys, "locked") }
	for name, c := range map[string]struct {
		lock   contents.Lock
		change func(*fixture)
		kept   []int
	}{
		"version": {compliance, remove, []int{1}},
		"bucket":  {compliance, func(f *fixture) { f.bucketID = "" }, []int{1}},
		"lock": {compliance, func(f *fixture) {
			f.keys["locked"][0].State, f.keys["locked"][0].Lock.Until = "1", testTime
		}, []int{1}},
		"behind a failed listing": {compliance, func(f *fixture) {
			f.listErr = errors.New("unavailable")
			f.create(1, 0)
			f.listErr = nil
			remove(f)
		}, []int{1}},
		"saved only by a partial run": {compliance, func(f *fixture) {
			f.put("added", "1").Lock, f.listErr = compliance, errors.New("unavailable")
			f.create(1, 0)
			f.listErr = nil
			delete(f.keys, "added")
		}, []int{2}},
		"expired":    {contents.Lock{Mode: "COMPLIANCE", Until: testTime}, remove, nil},
		"governance": {contents.Lock{Mode: "GOVERNANCE", Until: compliance.Until}, remove, nil},
		"marker":     {compliance, func(f *fixture) { f.put("locked", "-") }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.put("first", "1")
			f.put("locked", "1").Lock = c.lock
			f.create(0, 0)
			c.change(f)
			f.create(0, len(c.kept))
			f.create(0, 0)
			f.expect("kept runs", f.keptRuns(), c.kept)
		})
	}
}

func TestRereading(t *testing.T) {
	f := newFixture(t)
	for i := range 10 {
		f.put(fmt.Sprint(i), "1")
	}
	f.options.RereadRuns = 3
	f.create(0, 0)
	all, saved := f.reads, f.String()
	var reread []string
	for range 3 {
		f.create(0, 0)
		reread = append(reread, f.reads...)
	}
	f.expect("reread in three runs", slices.Sorted(slices.Values(reread)), all)

	f.keys["1"][0].text, f.keys["2"][0].readErr = "2", contents.ErrLost
	f.options.RereadRuns = 1
	f.create(0, 2)
	f.options.RereadRuns = 0
	f.create(0, 2)
	f.expect("kept runs", f.keptRuns(), "[4]")
	f.expect("restored", f.restoreAll(), saved)

	f.keys["1"][0].text, f.keys["2"][0].readErr = "1", nil
	f.create(0, 0)
}

func TestRestoreOnTopOfLostVersionEndsFailures(t *testing.T) {
	f := newFixture(t)
	f.options.RereadRuns = 1
	old, current := f.put("a", "1"), f.put("a", "2")
	f.create(0, 0)
	old.readErr, current.readErr = contents.ErrLost, contents.ErrLost
	f.create(0, 2)
	f.create(0, 1)
	f.put("a", "2")
	f.expect("notes", f.create(0, 0).Notes.Count, 2)
	f.expect("kept runs", f.keptRuns(), "[1]")
	f.expect("restored", f.restoreAll(), "a=2,2,1")

	f.keys["a"][0].readErr = errors.New("corrupt block")
	f.create(1, 0)
	f.put("a", "2")
	f.create(0, 1)
	f.create(0, 0)
}

func TestOnlyRestoredClusterContinuesBackup(t *testing.T) {
	f := newFixture(t)
	for _, key := range []string{"a", "a", "b"} {
		f.put(key, "1").Lock = contents.Lock{Mode: "COMPLIANCE", Until: testTime.Add(time.Hour)}
	}
	f.create(0, 0)
	f.fakeCluster = f.restoreAll()
	if _, _, err := f.tryCreate(); !errors.Is(err, ErrOtherCluster) {
		t.Fatalf("another cluster: %v", err)
	}

	f.config.RestoredFrom = []string{"A"}
	f.put("a", "2")
	f.expect("changes", f.create(0, 0).Buckets[0].Objects, Changes{Total: 2, Changed: 1})
	f.expect("reads", f.reads, "[a]")
	f.expect("later changes", f.create(0, 0).Buckets[0].Objects, Changes{Total: 2})
}

func TestFailedRunResumes(t *testing.T) {
	f := newFixture(t)
	f.put("a", "1")
	f.put("b", "2")
	down := errors.New("the node is down")
	f.listErr, f.downErr = down, down
	if _, _, err := f.tryCreate(); !errors.Is(err, down) {
		t.Fatal(err)
	}
	f.expect("runs", len(f.listRuns()), 0)

	f.listErr, f.downErr = nil, nil
	f.expect("changes", f.create(0, 0).Buckets[0].Objects, Changes{Total: 2, Added: 2})
	f.expect("reads", f.reads, "[b]")
	f.expect("restored", f.restoreAll(), f.fakeCluster)
}

func TestRunAfterLossOfPacks(t *testing.T) {
	f := newFixture(t)
	f.put("a", "1")
	f.create(0, 0)
	packs, _ := filepath.Glob(filepath.Join(f.destination.Location, "p*"))
	f.put("b", "2")
	f.create(0, 0)
	for _, path := range packs {
		f.must(os.RemoveAll(path))
	}
	f.create(0, 0)
	f.expect("a was read again", slices.Contains(f.reads, "a"), true)
	f.expect("restored", f.restoreAll(), f.fakeCluster)
}

func TestNewExclusionKeepsEarlierRun(t *testing.T) {
	f := newFixture(t)
	f.put("dir/a", "1").Lock = contents.Lock{Mode: "COMPLIANCE", Until: testTime.Add(time.Hour)}
	f.put("other", "1")
	f.create(0, 0)
	for _, step := range []struct {
		exclude Selector
		notes   int
	}{{Selector{"typo", ""}, 1}, {Selector{"b", "d"}, 0}, {Selector{"b", "dir"}, 1}, {Selector{"b", "dir"}, 0},
		{Selector{"b", ""}, 1}, {Selector{"b", ""}, 0}} {
		f.options.Exclude.Paths = []Selector{step.exclude}
		f.expect("notes for "+step.exclude.String(), f.create(0, 0).Notes.Count, step.notes)
	}
	f.expect("kept runs", f.keptRuns(), "[3 5]")
}

func TestBucketCreatedDuringRun(t *testing.T) {
	f, dir := newFixture(t), t.TempDir()
	f.put("file", "1")
	f.afterList = func() { f.aliases = []bucketapi.Bucket{{Name: "a", ID: "2"}} }
	f.create(0, 0)
	f.must(f.openNewest().RestoreToDirectory(t.Context(), dir, DirectoryOptions{}))
	f.expect("restored", f.readTree(dir+"/a"), "[1]")
}
