package backup

import (
	"strings"
	"testing"
)

// TestRescueFromUnfinishedRun has a second attempt that has not got as far as the first.
func TestRescueFromUnfinishedRun(t *testing.T) {
	f := newFixture(t)
	ctx := t.Context()
	dir := t.TempDir()
	for _, attempt := range [][]string{{"a1", "b1", "c1", "d1"}, {"b2"}} {
		f.reopen()
		w, err := f.repo.Begin(ctx, "A", testTime)
		f.must(err)
		manifest, err := createFile(w, versionsFile("b"))
		f.must(err)
		for _, text := range attempt {
			id, err := w.WriteContent(ctx, strings.NewReader(text), -1)
			f.must(err)
			f.must(manifest.Encode(record{Version: f.put(text[:1], text).Version, Content: id}))
			f.must(w.Checkpoint(ctx))
		}
	}

	f.reopen()
	checkpoints, err := f.repo.Checkpoints(ctx)
	f.must(err)
	r, err := OpenUnfinishedRun(ctx, f.repo, checkpoints)
	f.must(err)
	f.must(r.RestoreToDirectory(ctx, dir, DirectoryOptions{}))
	f.expectEqual("files", f.readTree(dir), "[b2 c1 d1]")
	f.expectEqual("failures", r.Result.Failures.First, "[]")
	f.expectEqual("notes", r.Result.Notes.Count, 1)
}
