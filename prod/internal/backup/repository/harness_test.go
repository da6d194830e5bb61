package repository

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/kopia/kopia/repo/blob"
)

const (
	passphrase = "correct horse"
	day        = 25 * time.Hour
)

var (
	ctx         = context.Background()
	errInjected = errors.New("injected fault")
	sharedKeys  = sync.OnceValue(func() []byte { return must(generateKeys(ctx, passphrase)) })
)

func TestMain(m *testing.M) {
	UseCheapKeysForTest()
	os.Exit(m.Run())
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func wantError(t testing.TB, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got error %v, want %v", err, want)
	}
}

func check(t testing.TB, err error) {
	t.Helper()
	wantError(t, err, nil)
}

func errorOf[T any](_ T, err error) error { return err }

// memory is a backend with its own clock.
type memory struct {
	mu    sync.Mutex
	blobs map[blob.ID][]byte
	times map[blob.ID]time.Time
	now   time.Time
	limit int // of the total size, unless it is 0
	// hook precedes each operation, and can fail it. An error for "entry" omits a blob from a listing, and one for
	// "bytes" garbles a read.
	hook func(op string, id blob.ID) error

	readBytes int
}

func noFaults(string, blob.ID) error { return nil }

// newMemory returns an initialized destination.
func newMemory() *memory {
	return &memory{
		blobs: map[blob.ID][]byte{keysBlob: sharedKeys()},
		times: map[blob.ID]time.Time{},
		now:   time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC),
		hook:  noFaults,
	}
}

func (m *memory) clone() *memory {
	return &memory{blobs: maps.Clone(m.blobs), times: maps.Clone(m.times), now: m.now, hook: noFaults}
}

func (m *memory) do(op string, id blob.ID, f func()) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.hook(op, id); err != nil {
		return err
	}
	if _, ok := m.blobs[id]; !ok && (op == "size" || op == "read") {
		return blob.ErrBlobNotFound
	}
	f()
	return nil
}

func (m *memory) size(_ context.Context, id blob.ID) (n int64, err error) {
	err = m.do("size", id, func() { n = int64(len(m.blobs[id])) })
	return n, err
}

func (m *memory) read(_ context.Context, id blob.ID, offset int64, p []byte) error {
	return m.do("read", id, func() {
		if m.hook("bytes", id) == nil {
			m.readBytes += copy(p, m.blobs[id][offset:])
		}
	})
}

func (m *memory) write(_ context.Context, id blob.ID, size int64, open func() io.Reader) error {
	m.mu.Lock()
	isFull := m.limit > 0 && m.totalSize("")+int(size) >= m.limit
	m.mu.Unlock()
	if isFull {
		return syscall.ENOSPC
	}
	return m.do("write", id, func() { m.blobs[id], m.times[id] = must(io.ReadAll(open())), m.now })
}

func (m *memory) remove(_ context.Context, id blob.ID) error {
	return m.do("remove", id, func() { delete(m.blobs, id) })
}

func (m *memory) list(_ context.Context, prefix blob.ID) (blobs []blob.Metadata, err error) {
	err = m.do("list", prefix, func() {
		for _, id := range m.names(string(prefix)) {
			if m.hook("entry", id) == nil {
				size := int64(len(m.blobs[id]))
				blobs = append(blobs, blob.Metadata{BlobID: id, Length: size, Timestamp: m.times[id]})
			}
		}
	})
	return blobs, err
}

func (m *memory) isEmpty(context.Context) (bool, error) { return len(m.blobs) == 0, nil }
func (m *memory) path(id blob.ID) string                { return string(id) }
func (m *memory) close() error                          { return nil }
func (m *memory) advance(d time.Duration)               { m.now = m.now.Add(d) }

func (m *memory) names(prefix string) (ids []blob.ID) {
	for id := range m.blobs {
		if strings.HasPrefix(string(id), prefix) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

func (m *memory) totalSize(prefix string) (n int) {
	for _, id := range m.names(prefix) {
		n += len(m.blobs[id])
	}
	return n
}

func (m *memory) flip(id blob.ID, offset int) {
	m.blobs[id] = bytes.Clone(m.blobs[id])
	m.blobs[id][offset] ^= 1
}

func (m *memory) connect(create bool) (*Repository, error) {
	return openRepository(ctx, m, Options{Passphrase: passphrase}, create, func() time.Time { return m.now })
}

func (m *memory) open() *Repository { return must(m.connect(false)) }

func (m *memory) backUp(f files) Run { return must(backUp(m.open(), f, Outcome{Complete: true})) }

// pruneDaily prunes until the safety margins have passed.
func (m *memory) pruneDaily(keep int) {
	for range 5 {
		m.advance(day)
		must(m.open().Prune(ctx, keep))
	}
}

// files maps paths to their content.
type files map[string]string

func noise(n int) string { return string(randomBytes(n)) }

// writeFiles adds files to the tree "current", and their IDs to the file "manifest".
func writeFiles(w *Writer, f files) error {
	manifest := must(w.CreateFile("manifest"))
	for _, path := range slices.Sorted(maps.Keys(f)) {
		id, err := w.WriteContent(ctx, strings.NewReader(f[path]), int64(len(f[path])))
		e := Entry{Path: path, Size: int64(len(f[path])), Content: id, Modified: time.Unix(1e9, 0)}
		if err == nil {
			err = errors.Join(w.Tree("current").Add(e), json.NewEncoder(manifest).Encode(e))
		}
		if err != nil {
			return err
		}
	}
	return manifest.Close()
}

func backUp(r *Repository, f files, o Outcome) (Run, error) {
	o.End = r.storage.now()
	w, err := r.Begin(ctx, "cluster", o.End)
	if err == nil {
		err = writeFiles(w, f)
	}
	if err != nil {
		return Run{}, err
	}
	return w.Commit(ctx, o)
}

func readAll(in io.Reader, err error) (string, error) {
	if err != nil {
		return "", err
	}
	data, err := io.ReadAll(in)
	return string(data), err
}

// verifyRun restores a run through its manifest.
func verifyRun(r *Repository, run Run, want files) error {
	manifest, err := readAll(r.OpenFile(ctx, run, "manifest"))
	got := files{}
	for line := range strings.Lines(manifest) {
		var e Entry
		if err = errors.Join(err, json.Unmarshal([]byte(line), &e)); err == nil {
			got[e.Path], err = readAll(r.OpenContent(ctx, e.Content))
		}
	}
	if err == nil && !maps.Equal(got, want) {
		err = fmt.Errorf("run %d has the wrong files or content: %q", run.Number, slices.Sorted(maps.Keys(got)))
	}
	return err
}

// requiredRuns has the numbers of the runs that a repository must have. It may have others too.
type requiredRuns []int

// verifyAll checks the repository and restores each run. Run n must have history[n-1], and the required runs
// must exist.
func verifyAll(r *Repository, history []files, required requiredRuns) error {
	if report, err := r.Check(ctx, nil); err != nil {
		return fmt.Errorf("%w: %+v", err, report)
	}
	runs := must(r.Runs(ctx))
	for _, run := range runs {
		if err := verifyRun(r, run, history[run.Number-1]); err != nil {
			return err
		}
	}
	for _, n := range required {
		if !slices.Contains(numbers(runs), n) {
			return fmt.Errorf("run %d is not among %v", n, numbers(runs))
		}
	}
	return nil
}

func numbers(runs []Run) (n []int) {
	for _, run := range runs {
		n = append(n, run.Number)
	}
	return n
}
