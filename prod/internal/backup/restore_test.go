package backup

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/contentapi"
	k2v "granary/core/api/k2v/client"
	"granary/core/mail"
	"granary/prod/internal/backup/contents"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/system/powercut"
	"granary/sim/testtier"
)

// TestLongHistory exceeds historyChunk and windowSize.
func TestLongHistory(t *testing.T) {
	testtier.SkipSlow(t)
	f := newFixture(t)
	for i := range 2*historyChunk + 1 {
		f.put("a", fmt.Sprint(i))
	}
	f.createCompleteRun()
	f.expectEqual("restored", f.restoreAll(), f.fakeCluster)
}

func TestResumedRestoreIsVerified(t *testing.T) {
	f := newFixture(t)
	f.put("a", "1")
	f.put("a", "2")
	f.createCompleteRun()

	// The new cluster has the newer version, but lacks the older one, which can no longer be inserted.
	c := f.restoreAll()
	c.keys["a"] = c.keys["a"][:1]

	// A repeated restore must report that, and still map the ID of the version that it did not have to write.
	r := f.openNewest()
	var mapping []VersionMapping
	r.MapVersion = func(m VersionMapping) error { mapping = append(mapping, m); return nil }
	f.must(r.RestoreAll(t.Context(), c))
	f.expectEqual("failures", r.Result.Failures.Count, 1)
	f.expectEqual("mapping", mapping, "[{b a vA000002 vB000002}]")
}

func TestDamageRevivesNoReplacedVersion(t *testing.T) {
	f := newFixture(t)
	f.put("a", "replaced")
	f.createCompleteRun()
	sound, _ := filepath.Glob(f.destination.Location + "/p/*/*")
	f.put("a", "current")
	f.createCompleteRun()

	// Remove the pack with the current version.
	packs, _ := filepath.Glob(f.destination.Location + "/p/*/*")
	f.must(os.Remove(slices.DeleteFunc(packs, func(p string) bool { return p == sound[0] })[0]))

	// A delete marker takes its place.
	c, r := newFakeCluster("B"), f.openNewest()
	f.must(r.RestoreAll(t.Context(), c))
	f.expectEqual("restored", c, "a=-,replaced")
	f.expectEqual("failures", r.Result.Failures.Count, 1)
}

func TestRestoreCurrentRevivesNothing(t *testing.T) {
	f := newFixture(t)
	for _, key := range []string{"a", "d/deleted", "d/edited", "d/encrypted", "e"} {
		f.put(key, "1")
	}
	f.putDeleteMarker("d/deleted")
	f.put("d/edited", "2")
	f.put("d/encrypted", "2").readErr = contents.ErrEncrypted
	f.items = []contents.Item{newItem("a", "1")}
	f.createRun(wantProblems{unsaved: 1})

	// Neither the deleted key nor the unsaved one gets its old version back, and the latter is reported. A
	// prefix selects no K2V items.
	c, r := newFakeCluster("B"), f.openNewest()
	f.must(r.RestoreCurrent(t.Context(), c, r.Report.Buckets[0], "", "d/", contents.Missing))
	f.expectEqual("restored", c, "d/edited=2")
	f.expectEqual("items", c.items, "[]")
	f.expectEqual("failures", r.Result.Failures.Count, 1)
}

// readTree returns the sorted contents of the regular files below dir.
func (f *fixture) readTree(dir string) (texts []string) {
	f.must(filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		text, err := os.ReadFile(path)
		texts = append(texts, string(text))
		return err
	}))
	slices.Sort(texts)
	return texts
}

func TestRestoreStaysInItsDirectory(t *testing.T) {
	f, parent := newFixture(t), t.TempDir()
	for i, key := range []string{"../../outside/a", "/a", "a", "a/b", "a/../..", "\x00", strings.Repeat("x", 1000),
		"existing", "file-link", "folder-link/a"} {
		f.put(key, fmt.Sprint(i))
	}
	f.put("deleted", "old")
	f.putDeleteMarker("deleted")
	f.items = []contents.Item{newItem("a", "1")}
	f.createCompleteRun()

	// The target already has a file, and symbolic links to a file and a folder outside it.
	dir, outside := filepath.Join(parent, "target"), filepath.Join(parent, "outside")
	f.must(errors.Join(os.MkdirAll(dir+"/b", 0o700), os.Mkdir(outside, 0o700),
		os.WriteFile(dir+"/b/existing", []byte("mine"), 0o600), os.WriteFile(outside+"/a", []byte("safe"), 0o600),
		os.Symlink(outside+"/a", dir+"/b/file-link"), os.Symlink(outside, dir+"/b/folder-link")))

	// The first restore leaves the file and the link to a file alone, and the second replaces both. Object 9
	// would have to be written through the link to the folder, and is the one failure of each.
	for i, want := range []string{"[0 1 2 3 4 5 6 mine]", "[0 1 2 3 4 5 6 7 8]"} {
		r := f.openNewest()
		f.must(r.RestoreToDirectory(t.Context(), dir, DirectoryOptions{Replace: i == 1, Versions: i == 1}))
		f.expectEqual("inside", f.readTree(dir+"/b"), want)
		f.expectEqual("outside", f.readTree(outside), "[safe]")
		f.expectEqual("failures", r.Result.Failures.Count, 1)
	}
	f.expectEqual("versions", f.readTree(dir+"/_granary/versions"), "[old]")
	f.must(k2v.ReadExport(strings.NewReader(f.readTree(dir + "/_granary/k2v")[0]),
		func(k2v.Entry) error { return nil }))
}

func TestPowerCutAfterRestoreToDirectory(t *testing.T) {
	f, dir := newFixture(t), t.TempDir()
	f.put("a", "content")
	f.createCompleteRun()
	r := f.openNewest()
	cuts := powercut.Record(t, dir)
	cuts.Promise("the file is complete or absent", func() error {
		if text, err := os.ReadFile(dir + "/b/a"); err == nil && string(text) != "content" {
			return fmt.Errorf("the file has %q", text)
		}
		return nil
	})
	f.must(r.RestoreToDirectory(t.Context(), dir, DirectoryOptions{}))
	cuts.Promise("the file is complete", func() error {
		if text, err := os.ReadFile(dir + "/b/a"); string(text) != "content" {
			return fmt.Errorf("the file has %q: %v", text, err)
		}
		return nil
	})
	cuts.Verify()
}

// TestFormat pins the names and the fields of a run's files, which later versions must be able to read.
func TestFormat(t *testing.T) {
	f := newFixture(t)
	f.put("a", "1").Lock = contentapi.Lock{Mode: "COMPLIANCE", Until: testTime, LegalHold: true}
	f.putDeleteMarker("a")
	f.put("b", "1").readErr = contents.ErrEncrypted
	f.items = []contents.Item{newItem("a", "1")}
	f.options.Exclude = Exclusions{SSEC: true, Paths: []Selector{{"b", "tmp/"}}}
	f.createCompleteRun()
	run := f.listRuns()[0]
	names, err := f.repo.ListFiles(t.Context(), run)
	f.must(err)
	got := fmt.Sprintf("summary %s\n", run.Summary)
	for _, name := range names {
		for line, err := range readFile[json.RawMessage](t.Context(), f.repo, run, name) {
			f.must(err)
			if name == configFile { // the admin API pins its fields
				*line = []byte("{}")
			}
			got += fmt.Sprintf("%s %s\n", name, *line)
		}
	}
	line, err := json.Marshal(mailRecord{"mail/snapshots/TIME", 1, "ID"})
	f.must(err)
	got = regexp.MustCompile(`[0-9a-f]{32,}`).ReplaceAllString(fmt.Sprintf("%s%s %s\n", got, mailFile, line), "ID")
	if want, _ := os.ReadFile("testdata/format1.txt"); got != string(want) {
		t.Errorf("the format has changed to:\n%s", got)
	}
}

func TestLaterFormatIsRefused(t *testing.T) {
	err := decodeValues(strings.NewReader(`{"granary_backup_format":2} {}`), func(*record) bool { return true })
	if !errors.Is(err, ErrFormat) {
		t.Error(err)
	}
}

func TestSelectorMatchesWholeSegments(t *testing.T) {
	f := newFixture(t)
	for _, key := range []string{"cat", "cat.private", "cat/a", "cats"} {
		f.put(key, "1")
	}
	f.createCompleteRun()
	for prefix, want := range map[string]string{"cat": "cat=1 cat/a=1", "cat/": "cat/a=1", "ca": ""} {
		c, r := newFakeCluster("B"), f.openNewest()
		f.must(r.RestoreCurrent(t.Context(), c, r.Report.Buckets[0], "", prefix, contents.Missing))
		f.expectEqual(prefix, c, want)
	}
}

// The restore of mail gets the later runs, and a run whose mail cannot be listed is noted.
func TestMailRestoreNotesDamagedLaterRun(t *testing.T) {
	f := newFixture(t)
	f.aliases = []bucketapi.Bucket{{Name: mail.DirectoryBucket, ID: "2", Owner: mail.AccessKeyID}}
	f.createCompleteRun()
	f.createCompleteRun()
	sound, _ := filepath.Glob(f.destination.Location + "/q/*/*")
	f.put("a", "1")
	f.createCompleteRun()

	// Remove the largest new pack of metadata. Another has the second copy of the run's record.
	sizeOf := func(name string) int {
		content, err := os.ReadFile(name)
		f.must(err)
		return len(content)
	}
	packs, _ := filepath.Glob(f.destination.Location + "/q/*/*")
	packs = slices.DeleteFunc(packs, func(pack string) bool { return slices.Contains(sound, pack) })
	f.must(os.Remove(slices.MaxFunc(packs, func(a, b string) int { return sizeOf(a) - sizeOf(b) })))
	runs := f.listRuns()
	r, err := OpenRun(t.Context(), f.repo, runs[0])
	f.must(err)
	r.Later = []repository.Run{runs[2], runs[1]}
	f.must(r.restoreMail(t.Context(), newFakeCluster("B")))
	want := `only run 3 records are unknown.*mail of anna: 1 later`
	if got := fmt.Sprint(r.Result.Notes.First); !regexp.MustCompile(want).MatchString(got) {
		t.Errorf("got the notes %s, want %s", got, want)
	}
}
