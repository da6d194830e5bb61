package backup

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"granary/core/s3/lifecycle"
	"granary/prod/internal/backup/contents"
	"granary/prod/internal/backup/repository"
	"granary/sim/testtier"
)

// Within one round, the runs find a flipped bit in each pack, and repair all runs whose content the cluster still has.
func TestRunsRepairDamagedPacks(t *testing.T) {
	testtier.SkipSlow(t)
	f := newFixture(t)
	for _, key := range []string{"a", "b", "c", "deleted"} {
		content := make([]byte, 100_000) // incompressible, so that it lies in the middle of its pack
		rand.NewChaCha8([32]byte{key[0]}).Read(content)
		f.put(key, string(content))
		f.createCompleteRun()
	}
	delete(f.keys, "deleted")
	packs, _ := filepath.Glob(filepath.Join(f.destination.Location, "p", "*", "*"))
	for _, pack := range packs {
		data, err := os.ReadFile(pack)
		f.must(err)
		data[len(data)/2] ^= 1
		f.must(os.WriteFile(pack, data, 0o600))
	}

	// Each share has at least one pack of data: one of the four, or one of at most three replacements.
	f.options.RereadRuns = 4
	for range 7 {
		f.createCompleteRun()
	}

	// Only run 4 has the deleted object, which could not be read again.
	damaged, err := f.repo.FindDamagedRuns(t.Context())
	f.must(err)
	if len(damaged) != 1 || damaged[0].Run.Number != 4 {
		t.Errorf("damaged runs: %+v; want only run 4", damaged)
	}
	f.expectEqual("restored", f.restoreAll(), f.fakeCluster)
}

func TestNestedBackupHidesNoOtherObject(t *testing.T) {
	testtier.SkipSlow(t)
	friend, f := newFixture(t), newFixture(t)
	friend.put("film", "1")
	friend.createCompleteRun()
	_, err := friend.repo.Prune(t.Context(), 1) // writes markers
	f.must(err)
	friend.repo.ProtectRun(t.Context(), repository.Run{ID: "abcdef"})

	// These must be saved: files beside a backup, even with the name of a pack, and the Kopia repository of another
	// program, into which a marker is planted below.
	hash := strings.Repeat("0", 32)
	for _, key := range []string{"s3/photo.jpg", "s3/granary.txt", "s3/p" + hash + "-s1", "other/xn0_" + hash + "-s1"} {
		f.put(key, "ordinary")
	}
	f.put("s3/xw2026", "ordinary")
	f.put("s3/reading-202612310800", "ordinary")
	f.put("other/kopia.repository", `{"tool":"kopia"}`)
	f.put("other/granary.repository", `{"tool":"granary"}`)
	ordinary := f.fakeCluster.String()

	// Store the friend's backup twice, in the layouts of a directory and of a bucket. Exactly those files are
	// left out.
	root := os.DirFS(friend.destination.Location)
	f.must(fs.WalkDir(root, ".", func(name string, _ fs.DirEntry, err error) error {
		if stem, isBlob := strings.CutSuffix(name, ".f"); isBlob {
			data, err := fs.ReadFile(root, name)
			f.must(err)
			f.put("copied/"+name, string(data))
			f.put("s3/"+strings.ReplaceAll(stem, "/", ""), string(data))
		}
		return err
	}))
	report := f.createCompleteRun()
	f.expectEqual("folders", report.Nested, "[b/copied/ b/s3/]")
	f.expectEqual("restored", f.restoreAll(), ordinary)

	// Run 2 includes them on request.
	f.options.IncludeBackups = []Selector{{"b", ""}}
	report = f.createCompleteRun()
	f.expectEqual("folders when included", report.Nested, "[]")
	f.expectEqual("restored when included", f.restoreAll(), f.fakeCluster)

	// Leaving one out again is no shrinkage, but keeps run 2.
	f.options.IncludeBackups = []Selector{{"b", "s3"}}
	report = f.createCompleteRun()
	f.expectEqual("shrunk by leaving out", report.Shrunk, "[]")
	f.expectEqual("the last run with the files is kept", f.keptRuns(), "[2]")
	f.options.Exclude.Paths = []Selector{{"b", "copied"}}
	report = f.createCompleteRun()
	f.expectEqual("folders when excluded", report.Nested, "[]")
}

func TestShrinkingBucketKeepsEarlierRun(t *testing.T) {
	testtier.SkipSlow(t)
	remove := func(f *fixture, keys ...string) {
		for _, key := range keys {
			delete(f.keys, key)
		}
	}
	expireAfter := func(days int) func(*fixture) {
		return func(f *fixture) {
			f.rules = lifecycle.Rules{{Days: days}}
			f.options.Now = func() time.Time { return testTime.AddDate(0, 0, 3) }
			clear(f.keys)
		}
	}
	// Each case gets a copy of one empty repository, because deriving a key takes most of the time.
	f := newFixture(t)
	empty, options := os.DirFS(f.destination.Location), f.options
	for name, tt := range map[string]struct {
		change func(*fixture)
		isKept bool
	}{
		"half":           {func(f *fixture) { remove(f, "b", "c") }, false},
		"most objects":   {func(f *fixture) { remove(f, "b", "c", "d") }, true},
		"most bytes":     {func(f *fixture) { remove(f, "large") }, true},
		"delete marker":  {func(f *fixture) { f.putDeleteMarker("large") }, true},
		"K2V items":      {func(f *fixture) { f.items = nil }, true},
		"deleted bucket": {func(f *fixture) { f.bucketID = "" }, true},
		"replaced":       {func(f *fixture) { remove(f, "large"); f.put("z", "other").ETag = "other" }, true},
		"renamed to a":   {func(f *fixture) { remove(f, "large"); f.put("a", "large") }, false},
		"renamed to z":   {func(f *fixture) { remove(f, "large"); f.put("z", "large") }, false},
		"exempt":         {func(f *fixture) { clear(f.keys); f.options.AllowShrink = []string{"b"} }, false},
		"expired":        {expireAfter(1), false},
		"not yet due":    {expireAfter(7), true},
	} {
		f.fakeCluster = newFakeCluster("A")
		f.options = options
		f.destination.Location = t.TempDir()
		f.must(os.CopyFS(f.destination.Location, empty))
		f.options.AllowShrink, f.items = nil, []contents.Item{newItem("a", "1")}
		for _, key := range []string{"b", "c", "d", "large"} {
			f.put(key, key)
		}
		f.createCompleteRun()

		// Two runs follow the change, so run 1 survives the pruning only if it is kept.
		tt.change(f)
		f.createCompleteRun()
		f.createCompleteRun()
		pruned, err := f.repo.Prune(t.Context(), 1)
		f.must(err)
		f.expectEqual(name+": run 1 remains", pruned.Remaining[0].Number == 1, tt.isKept)
		f.expectEqual(name+": reported", fmt.Sprint(FindShrinkages(f.listRuns())) == "[{b [1]}]", tt.isKept)
		f.must(f.repo.Release(t.Context(), pruned.Remaining[0].ID))
		f.expectEqual(name+": after the release", FindShrinkages(f.listRuns()), "[]")
	}
}

func TestShrinkingMailOfOneUser(t *testing.T) {
	files := []*mailRecord{{Name: "anna/messages/1"}, {Name: "anna/messages/2"}, {Name: "ben/messages/1"}}
	previous := map[string]bool{files[0].Name: true, files[1].Name: true, files[2].Name: true}
	for want, remaining := range map[string][]*mailRecord{"[]": files[1:], "[{mail [1]}]": files[:2]} {
		c := &creation{
			report:  &Report{},
			keep:    map[repository.RunID]bool{},
			earlier: []earlierRun{{Run: repository.Run{ID: "first", Number: 1}}},
		}
		c.checkMailShrinkage(remaining, previous)
		if got := fmt.Sprint(c.report.Shrunk); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestMonthlyRuns(t *testing.T) {
	testtier.SkipSlow(t)
	f := newFixture(t)
	for i, days := range []int{0, 35, 40, 45, 200, 201} { // June, three times July, and twice December
		f.options.Now = func() time.Time { return testTime.AddDate(0, 0, days) }
		f.overwrite("a", "1")
		if i == 3 {
			f.keys["a"][0].readErr = contents.ErrLost
		}
		_, _, err := f.tryCreate()
		f.must(err)
	}

	// The last two months with runs are July and December. Run 4 is incomplete, so run 3 stands for July.
	monthly := SelectMonthlyRuns(f.listRuns(), 2)
	pruned, err := f.repo.Prune(t.Context(), 1, monthly...)
	f.must(err)
	var numbers []int
	for _, run := range pruned.Remaining {
		numbers = append(numbers, run.Number)
	}
	f.expectEqual("remaining runs", numbers, "[3 6]")
}
