package repository

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kopia/kopia/repo/content"
	"github.com/kopia/kopia/repo/object"
)

const (
	filesFolder  = "granary"      // has the named files
	fileListName = "granary.json" // has their fileList
	filePrefix   = "g"            // of their chunks
)

var errCommitted = errors.New("the run is already committed")

// SourceError is a failure to read a body, or a body of the wrong length. The run can continue without it.
type SourceError struct{ Err error }

// Error implements error.
func (e *SourceError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *SourceError) Unwrap() error { return e.Err }

// Writer adds one run. Its methods are safe for concurrent use, but all other calls must end before Commit. To abandon
// the run, close the repository.
type Writer struct {
	r       *Repository
	failure atomic.Pointer[error] // the first error that prevents a commit
	ctx     context.Context       // see Context
	cancel  context.CancelFunc

	mu    sync.Mutex
	state runState
	files map[string]*namedFile
	trees map[string]*Tree
}

// Begin starts a run. It first drops missing and damaged content from the index, so that the run stores it again,
// which also repairs earlier runs. The cluster is only recorded.
func (r *Repository) Begin(ctx context.Context, cluster string, start time.Time) (*Writer, error) {
	c, err := r.loadCatalog(ctx)
	if err != nil {
		return nil, err
	}
	if len(c.runs) > 0 { // otherwise Prune will have nothing to remove
		if err := r.ensureReserve(ctx, repackBytesMax); err != nil {
			return nil, err
		}
	}
	if err := r.healIndex(ctx); err != nil {
		return nil, err
	}
	if err := r.claimMaintenance(ctx); err != nil {
		return nil, err
	}
	if err := r.ensureRecordCopies(ctx); err != nil {
		return nil, err
	}
	// An unreadable pack outside the index is probably garbage, so it must not prevent a run.
	unindexed, err := r.readUnindexedRecords(ctx)
	if err != nil {
		r.warnf("the new run may repeat the number of a run that the index has lost: %v", err)
	}
	r.writing.Store(true)
	state := runState{
		Run:     Run{Cluster: cluster, Start: start.UTC()},
		Attempt: randomID(),
		Began:   r.indexTime().Truncate(time.Second),
	}
	state.Number, state.Sequence = choosePosition(slices.Concat(c.runs, c.checkpoints, unindexed))
	if state.Retention, err = r.loadRetention(ctx); err != nil {
		return nil, err
	}
	w := &Writer{r: r, state: state, files: map[string]*namedFile{}, trees: map[string]*Tree{}}
	w.ctx, w.cancel = context.WithCancel(context.WithoutCancel(ctx))
	return w, nil
}

// Context returns the context with which named files and folders are written. Only CancelAfter ends it, so that they
// can still be saved after an interruption. Any write may first repeat the uploads of the packs that have failed.
func (w *Writer) Context() context.Context { return w.ctx }

// CancelAfter ends the Writer's Context after the given time, unless an earlier call ends it sooner.
func (w *Writer) CancelAfter(d time.Duration) { time.AfterFunc(d, w.cancel) }

// choosePosition returns the Number and the initial Sequence with which a new attempt follows all of the given runs
// and checkpoints. It shares the Number of the newest checkpoint, so that its commit makes that one obsolete.
func choosePosition(earlier []storedRun) (number, sequence int) {
	number = 1
	for _, run := range earlier {
		if run.isCheckpoint {
			number, sequence = max(number, run.Number), max(sequence, run.Sequence)
		} else {
			number = max(number, run.Number+1)
		}
	}
	return number, sequence
}

// noteFailure returns err. Unless that is nil or a SourceError, the run can no longer be committed.
func (w *Writer) noteFailure(err error) error {
	if _, ok := errors.AsType[*SourceError](err); err != nil && !ok {
		w.failure.CompareAndSwap(nil, new(err))
	}
	return err
}

var copyBuffers = sync.Pool{New: func() any { return new([64 << 10]byte) }}

func copyToObject(ctx context.Context, to *object.Manager, body io.Reader, size int64) (object.ID, error) {
	out := to.NewWriter(ctx, object.WriterOptions{Compressor: compressor, MetadataCompressor: compressor})
	defer out.Close()
	buffer := copyBuffers.Get().(*[64 << 10]byte)
	defer copyBuffers.Put(buffer)
	if size >= 0 {
		body = io.LimitReader(body, size+1)
	}
	n, err := io.CopyBuffer(out, readerFunc(func(p []byte) (int, error) {
		n, err := body.Read(p)
		if ctx.Err() != nil {
			return 0, ctx.Err()
		} else if err != nil && err != io.EOF {
			return 0, &SourceError{err}
		}
		return n, err
	}), buffer[:])
	if err == nil && size >= 0 && n != size {
		err = &SourceError{fmt.Errorf("read %d bytes, but expected %d", n, size)}
	}
	if err != nil {
		return object.EmptyID, err
	}
	return out.Result()
}

// WriteContent stores a body of the given size, or of any size if that is -1.
//
// Errors: a *SourceError, after which the run can continue. After any other error, Commit fails.
func (w *Writer) WriteContent(ctx context.Context, body io.Reader, size int64) (ContentID, error) {
	id, err := copyToObject(ctx, w.r.objects, body, size)
	return ContentID(id.String()), w.noteFailure(err)
}

// MatchContent reports whether WriteContent would return id for a body. It does not access the destination.
func (w *Writer) MatchContent(ctx context.Context, id ContentID, body io.Reader, size int64) (bool, error) {
	got, err := copyToObject(ctx, w.r.hasher, body, size)
	return err == nil && ContentID(got.String()) == id, err
}

// HasContent reports whether the run may refer to content of an earlier run or checkpoint without writing it again.
// It reads only the index and, for large content, the list of its chunks.
func (w *Writer) HasContent(ctx context.Context, id ContentID) (bool, error) {
	parsed, err := id.parse()
	if err != nil {
		return false, err
	}
	err = w.r.visitChunks(ctx, parsed, func(chunk content.ID) error { return w.r.requireIndexed(ctx, chunk) })
	return err == nil, ignoreDamage(err)
}

// namedFile is the writer that CreateFile returns.
type namedFile struct {
	w *Writer

	mu   sync.Mutex
	out  object.Writer // nil once closed
	size int64
	id   object.ID // set by Close
	err  error     // of Close
}

// CreateFile starts a named file, which is buffered and compressed. It must be closed before Commit.
func (w *Writer) CreateFile(name string) (io.WriteCloser, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !fs.ValidPath(name) || w.files[name] != nil {
		return nil, fmt.Errorf("invalid or duplicate file name %q", name)
	}
	out := w.r.objects.NewWriter(w.ctx, metadataOptions(filePrefix))
	w.files[name] = &namedFile{w: w, out: out}
	return w.files[name], nil
}

// Write implements io.Writer.
func (f *namedFile) Write(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.out == nil {
		return 0, fs.ErrClosed
	}
	n, err := f.out.Write(p)
	f.size += int64(n)
	return n, f.w.noteFailure(err)
}

// Close implements io.Closer. It can be repeated.
func (f *namedFile) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.out != nil {
		f.id, f.err = f.out.Result()
		f.out.Close()
		f.out = nil
	}
	return f.w.noteFailure(f.err)
}

// saveObject returns an object with everything that has been written so far.
func (f *namedFile) saveObject() (id object.ID, size int64, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.out == nil {
		return f.id, f.size, f.err
	}
	id, err = f.out.Result() // ends the current chunk, and allows further writes
	return id, f.size, err
}

// Tree returns the top-level folder with a given name, which must be a plain word other than "granary".
func (w *Writer) Tree(name string) *Tree {
	if name == filesFolder || name == fileListName || escapeName(name, "") != name {
		panic(fmt.Sprintf("invalid name %q for a tree", name))
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.trees[name] == nil {
		w.trees[name] = &Tree{w: w, name: name}
	}
	return w.trees[name]
}

// writeFilesLocked adds the named files and their list to the root folder.
func (w *Writer) writeFilesLocked(ctx context.Context, root *folderWriter) error {
	tree, files := &Tree{w: w, name: filesFolder}, fileList{}
	for _, name := range slices.Sorted(maps.Keys(w.files)) {
		id, size, err := w.files[name].saveObject()
		if err == nil {
			err = tree.Add(Entry{Path: name, Size: size, Content: ContentID(id.String())})
		}
		if err != nil {
			return err
		}
		files[name] = id
	}
	if err := tree.finishInto(root); err != nil {
		return err
	}
	list, err := json.Marshal(files)
	if err != nil {
		return err
	}
	if w.state.Files, err = w.r.writeObject(ctx, metadataOptions(filePrefix), list); err != nil {
		return err
	}
	return root.addEntry(newFileEntry(fileListName, int64(len(list)), time.Time{}, w.state.Files))
}

// saveStateLocked writes a root folder with the named files and the given trees, and a record that refers to it.
func (w *Writer) saveStateLocked(ctx context.Context, kind string, trees map[string]*Tree) (rec record, err error) {
	root := w.newFolderWriter("backup")
	for _, name := range slices.Sorted(maps.Keys(trees)) {
		if err := trees[name].finishInto(root); err != nil {
			return rec, err
		}
	}
	if err := w.writeFilesLocked(ctx, root); err != nil {
		return rec, err
	}
	entry, err := root.finishFolder()
	if err != nil {
		return rec, err
	}
	w.state.ID = RunID(randomID())
	w.state.Sequence++
	if rec, err = w.r.encodeRun(kind, w.state, entry); err != nil {
		return rec, err
	}
	return rec, w.r.saveRecords(ctx, rec)
}

// SetCheckpointSummary sets the Run.Summary of the later checkpoints. Commit replaces it.
func (w *Writer) SetCheckpointSummary(summary json.RawMessage) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.state.Summary = summary
}

// Checkpoint makes the content written so far durable, and saves the named files up to their last Write. After an
// interruption, call it with the Writer's Context.
func (w *Writer) Checkpoint(ctx context.Context) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.state.End = w.r.storage.now().UTC()
	_, err := w.saveStateLocked(ctx, checkpointType, nil)
	return err
}

// Outcome is the result of a run.
type Outcome struct {
	End      time.Time
	Complete bool
	Keep     []RunID         // earlier runs that Prune must keep until they are released
	Summary  json.RawMessage // should be small, because every command loads those of all runs
}

// Commit adds the run and its outcome in one durable step. After an error, the run is either absent or whole.
func (w *Writer) Commit(ctx context.Context, o Outcome) (Run, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if failure := w.failure.Swap(&errCommitted); failure != nil {
		return Run{}, *failure
	}
	defer w.r.writing.Store(false)
	for name, f := range w.files {
		if f.out != nil {
			return Run{}, fmt.Errorf("the file %q is still open", name)
		}
	}
	w.state.End = o.End.UTC()
	w.state.Complete = o.Complete
	w.state.Keep = o.Keep
	w.state.Summary = o.Summary
	rec, err := w.saveStateLocked(ctx, snapshotType, w.trees)
	if err != nil {
		return Run{}, err
	}
	// A second record goes to another pack. It must differ, or it would be deduplicated.
	rec.Modified = rec.Modified.Add(time.Nanosecond)
	if err := w.r.saveRecords(ctx, rec); err != nil {
		w.r.warnf("the run is saved, but without a second copy of its record: %v", err)
	}
	w.r.noteRepair(w.r.saveSuspects(ctx))
	return w.state.Run, nil
}
