package repository

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"time"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/object"
)

func TestBadBodies(t *testing.T) {
	m := newMemory()
	w := must(m.open().Begin(ctx, "cluster", m.now))
	for _, body := range []io.Reader{strings.NewReader("abc"), strings.NewReader("abcde"),
		io.MultiReader(strings.NewReader("abcd"), iotest.ErrReader(io.ErrUnexpectedEOF))} {
		if _, err := w.WriteContent(ctx, body, 4); !errors.As(err, new(*SourceError)) {
			t.Errorf("got %v, want a SourceError", err)
		}
	}
	must(w.Commit(ctx, Outcome{Summary: []byte(`{"unsaved":3}`)}))
	run := must(m.open().Runs(ctx))[0]
	if run.Complete || run.Cluster != "cluster" || string(run.Summary) != `{"unsaved":3}` {
		t.Errorf("stored %+v", run)
	}
}

// Content is compressed, and has the ID under which an earlier version has stored it uncompressed.
func TestContentIsCompressedUnderItsOldID(t *testing.T) {
	m := newMemory()
	r := m.open()
	w := must(r.Begin(ctx, "cluster", m.now))
	text := strings.Repeat("a line of text\n", 10_000)
	out := r.hasher.NewWriter(ctx, object.WriterOptions{})
	must(io.WriteString(out, text))
	id := must(w.WriteContent(ctx, strings.NewReader(text), -1))
	if old := must(out.Result()).String(); string(id) != old {
		t.Errorf("the ID is %s, want %s", id, old)
	}
	chunk, _, _ := must(id.parse()).ContentID()
	if stored := must(r.contents.ContentInfo(ctx, chunk)).PackedLength; int(stored) > len(text)/10 {
		t.Errorf("%d bytes take %d", len(text), stored)
	}
}

func TestUncompressedContent(t *testing.T) {
	m := newMemory()
	o := Options{Passphrase: passphrase, Uncompressed: true}
	r := must(openRepository(ctx, m, o, false, func() time.Time { return m.now }))
	text := strings.Repeat("a line of text\n", 10_000)
	id := must(must(r.Begin(ctx, "cluster", m.now)).WriteContent(ctx, strings.NewReader(text), -1))
	chunk, _, _ := must(id.parse()).ContentID()
	if stored := must(r.contents.ContentInfo(ctx, chunk)).PackedLength; int(stored) < len(text) {
		t.Errorf("%d bytes take %d", len(text), stored)
	}
}

func TestFailedWritePreventsCommit(t *testing.T) {
	m := newMemory()
	w := must(m.open().Begin(ctx, "cluster", m.now))
	m.hook = func(string, blob.ID) error { return errInjected }
	wantError(t, errorOf(w.WriteContent(ctx, strings.NewReader("a"), 1)), errInjected)
	m.hook = noFaults
	wantError(t, errorOf(w.Commit(ctx, Outcome{Complete: true})), errInjected)
}

func TestOverwriteWithEqualSizeAndDate(t *testing.T) {
	m := newMemory()
	large := noise(4<<20 + 1)
	history := []files{{"b/a": large + "old"}, {"b/a": large + "new"}}
	m.backUp(history[0])
	w := must(m.open().Begin(ctx, "cluster", m.now))
	reserve := m.totalSize("")
	id := must(w.WriteContent(ctx, strings.NewReader(history[0]["b/a"]), -1))
	for i, f := range history {
		if got := must(w.MatchContent(ctx, id, strings.NewReader(f["b/a"]), -1)); got != (i == 0) {
			t.Errorf("version %d matches: %v", i, got)
		}
	}
	if m.totalSize("") != reserve {
		t.Errorf("stored %d bytes", m.totalSize("")-reserve)
	}
	m.backUp(history[1])
	check(t, verifyAll(m.open(), history, requiredRuns{1, 2}))
}

// cancelableMemory is a memory that refuses writes whose context has ended.
type cancelableMemory struct{ *memory }

func (m cancelableMemory) write(ctx context.Context, id blob.ID, size int64, open func() io.Reader) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return m.memory.write(ctx, id, size, open)
}

// Kopia repeats the upload of a failed pack at the next write, even if that belongs to a named file or a folder. On a
// slow line that takes minutes, so it must end together with the Writer's context.
func TestCancelAfterEndsRepeatedUploads(t *testing.T) {
	for _, next := range []string{"named file", "folder"} {
		m := newMemory()
		r := must(openRepository(ctx, cancelableMemory{m}, Options{Passphrase: passphrase}, false,
			func() time.Time { return m.now }))
		w := must(r.Begin(ctx, "cluster", m.now))
		must(w.WriteContent(ctx, strings.NewReader("content"), -1))
		interrupted, interrupt := context.WithCancel(ctx)
		interrupt()
		wantError(t, r.contents.Flush(interrupted), context.Canceled)

		w.CancelAfter(0)
		<-w.Context().Done()
		var err error
		if next == "folder" {
			_, err = w.newFolderWriter("folder").finishFolder()
		} else {
			err = must(w.CreateFile("list")).Close()
		}
		if packs := m.names("p"); !errors.Is(err, context.Canceled) || len(packs) > 0 {
			t.Errorf("a %s got the error %v, and uploaded %v", next, err, packs)
		}
	}
}

func TestResume(t *testing.T) {
	m := newMemory()
	m.backUp(files{"b/a": "a"})
	for attempt, count := range []int{8, 2} {
		interruptible, cancel := context.WithCancel(ctx)
		w := must(m.open().Begin(interruptible, "cluster", m.now))
		list := must(w.CreateFile("lists/b"))
		check(t, w.Checkpoint(ctx))
		var wg sync.WaitGroup
		for i := range count {
			wg.Go(func() {
				must(0, w.Checkpoint(ctx))
				fmt.Fprintln(list, must(w.WriteContent(interruptible, strings.NewReader(fmt.Sprint(attempt, i)), -1)))
			})
		}
		wg.Wait()
		cancel()
		check(t, w.Checkpoint(ctx))
	}
	m.pruneDaily(1)

	r := m.open()
	w := must(r.Begin(ctx, "cluster", m.now))
	var counts []int
	var ids []string
	for _, checkpoint := range must(r.Checkpoints(ctx)) {
		wantError(t, errorOf(r.OpenFile(ctx, checkpoint, "other")), fs.ErrNotExist)
		lines := strings.Fields(must(readAll(r.OpenFile(ctx, checkpoint, must(r.ListFiles(ctx, checkpoint))[0]))))
		counts, ids = append(counts, len(lines)), append(ids, lines...)
	}
	isPresent := func(id string) bool { return must(w.HasContent(ctx, ContentID(id))) }
	if lost := slices.DeleteFunc(slices.Clone(ids), isPresent); len(lost) > 0 || !slices.Equal(counts, []int{2, 8}) {
		t.Fatalf("the checkpoints have %v lines, and have lost %v", counts, lost)
	}
	must(w.Commit(ctx, Outcome{Complete: true}))
	m.pruneDaily(1)
	w = must(m.open().Begin(ctx, "cluster", m.now))
	if slices.ContainsFunc(ids, isPresent) || len(must(w.r.findRecords(ctx, checkpointType))) > 0 {
		t.Error("obsolete checkpoints remain")
	}
}

func TestOrderOfAttemptsAfterLossOfRun(t *testing.T) {
	m := newMemory()
	lost := m.backUp(files{"b/a": "a"})
	expectCheckpoints := func(want ...string) {
		t.Helper()
		var got []string
		for _, checkpoint := range must(m.open().Checkpoints(ctx)) {
			got = append(got, fmt.Sprint(checkpoint.Number, " ", checkpoint.Cluster))
		}
		if !slices.Equal(got, want) {
			t.Errorf("got the checkpoints %q, want %q", got, want)
		}
	}
	m.interruptAttempt(t, "stale", 3)
	r := m.open()
	must(r.Runs(ctx)) // loads the records
	check(t, r.removeRecords(ctx, map[string]bool{string(lost.ID): true}))
	expectCheckpoints("2 stale")

	m.advance(-day) // the order must not depend on the clock
	m.interruptAttempt(t, "older", 2)
	m.interruptAttempt(t, "newer", 1)
	expectCheckpoints("2 newer", "2 older", "2 stale")

	m.backUp(files{"b/a": "b"})
	expectCheckpoints()
}

// TestOnlyPruneDeletes exceeds Kopia's thresholds for retention, and for compacting manifests and epochs.
func TestOnlyPruneDeletes(t *testing.T) {
	m := newMemory()
	m.hook = func(op string, id blob.ID) error {
		if (op == "remove" && id[0] != 's') || (op == "write" && m.blobs[id] != nil) {
			t.Errorf("%s %s", op, id)
		}
		return nil
	}
	var history []files
	for i := range 17 {
		history = append(history, files{"b/a": fmt.Sprint(i)})
		w := must(m.open().Begin(ctx, "cluster", m.now))
		check(t, writeFiles(w, history[i]))
		m.advance(day)
		check(t, w.Checkpoint(ctx))
		must(w.Commit(ctx, Outcome{Complete: true}))
	}
	check(t, verifyAll(m.open(), history, requiredRuns{1, 2, 9, 17}))
}

func TestFewRequests(t *testing.T) {
	m, f := newMemory(), files{}
	var run Run
	for night := range 3 { // the last run alternates between three packs
		for i := night; i < 1500; i += 3 {
			f[fmt.Sprintf("b/%04d", i)] = noise(1024)
		}
		run = m.backUp(f)
	}
	r, reads := m.open(), map[blob.ID]int{}
	m.hook = func(op string, id blob.ID) error {
		if op == "read" && id[0] == 'p' {
			reads[id]++
		}
		return nil
	}
	check(t, verifyRun(r, run, f))
	if slices.Max(slices.Collect(maps.Values(reads))) > 3 {
		t.Errorf("requests to restore: %v", reads)
	}
	clear(reads)
	must(m.open().Check(ctx, nil))
	if !slices.Equal(slices.Collect(maps.Values(reads)), []int{1, 1, 1}) {
		t.Errorf("requests to check: %v", reads)
	}
}

func TestReadHasNoGapAfterFault(t *testing.T) {
	m := newMemory()
	w := must(m.open().Begin(ctx, "cluster", m.now))
	id := must(w.WriteContent(ctx, strings.NewReader(noise(5<<20)), -1))
	check(t, w.Checkpoint(ctx))
	in := must(m.open().OpenContent(ctx, id))
	must(in.Read(make([]byte, 1)))
	m.hook = func(string, blob.ID) error { return errInjected }
	wantError(t, errorOf(io.ReadAll(in)), errInjected)
	m.hook = noFaults
	wantError(t, errorOf(io.ReadAll(in)), errInjected)
}
