package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"

	"granary/prod/internal/backup/contents"
	"granary/prod/internal/backup/repository"
)

// formatVersion is the version of the files below. It must be raised for any change that an earlier program could
// not ignore safely. Source: DESIGN.md, "Format".
const formatVersion = 1

// The files of a run. Each consists of a fileHeader and one JSON value per line.
const (
	configFile     = "config.jsonl" // one backupapi.Backup
	reportFile     = "report.jsonl" // one Report
	mailFile       = "mail.jsonl"   // a mailRecord for each file of the mail archive
	mailLogFile    = "mail-added.jsonl"
	mailUnreadFile = "mail-unread.jsonl" // one unreadMail, unless that is empty
	versionsFolder = "manifests/"        // for each bucket, its records in listing order
	itemsFolder    = "k2v/"              // for each bucket with K2V items, its contents.Items in listing order
	fileSuffix     = ".jsonl"
)

func versionsFile(bucket string) string { return versionsFolder + bucket + fileSuffix }
func itemsFile(bucket string) string    { return itemsFolder + bucket + fileSuffix }

// ErrFormat means that a run was written by a later version of the program.
var ErrFormat = errors.New("the backup has a format that this version does not know: upgrade granary")

type fileHeader struct {
	Format int `json:"granary_backup_format"`
}

// nullVersion is the ID of the only version of a key that a write can replace.
const nullVersion = "null"

// record describes a version or a delete marker in a run.
type record struct {
	contents.Version
	Content repository.ContentID `json:"content,omitempty"`
	// Noncurrent is set on all but the first record of a key.
	Noncurrent bool `json:"noncurrent,omitempty"`
	// Unsaved is the reason why the run lacks the content. The record keeps an older version from looking current.
	Unsaved string `json:"unsaved,omitempty"`
	// Suspect is set if the cluster no longer returns Content, which an earlier run has saved.
	Suspect bool `json:"suspect,omitempty"`

	run repository.RunID // where readBase has found the record
}

// stateUnread is the State of a record whose version could not be read. It makes the next run read it again.
const stateUnread = "unread"

// unsavedSSEC is the value of record.Unsaved for an object that is encrypted with its client's key.
const unsavedSSEC = "it is encrypted with SSE-C"

func (r *record) isCurrentObject() bool { return !r.Noncurrent && !r.Marker }

func (r *record) treeEntry(bucket string) repository.Entry {
	e := repository.Entry{Path: bucket + "/" + r.Key, Modified: r.Modified, Size: r.Size, Content: r.Content}
	if r.Noncurrent {
		e.Version = r.Write
	}
	return e
}

func describeVersion(bucket string, e contents.Entry) string {
	if e.ID == nullVersion {
		return fmt.Sprintf("%q", bucket+"/"+e.Key)
	}
	return fmt.Sprintf("%q (version %s)", bucket+"/"+e.Key, e.ID)
}

// fileWriter writes a file of a run. Each value is a single write, so a checkpoint has only whole lines.
type fileWriter struct {
	*json.Encoder
	io.Closer
}

func createFile(w *repository.Writer, name string) (*fileWriter, error) {
	f, err := w.CreateFile(name)
	if err != nil {
		return nil, err
	}
	out := &fileWriter{json.NewEncoder(f), f}
	return out, out.Encode(fileHeader{formatVersion})
}

func writeValue(w *repository.Writer, name string, value any) error {
	f, err := createFile(w, name)
	if err != nil {
		return err
	}
	return errors.Join(f.Encode(value), f.Close())
}

// readFile streams the values in a file of a run. An error ends the sequence.
//
// Errors: fs.ErrNotExist, ErrFormat, repository.ErrDamaged.
func readFile[T any](ctx context.Context, repo *repository.Repository, run repository.Run,
	name string) iter.Seq2[*T, error] {
	return func(yield func(*T, error) bool) {
		f, err := repo.OpenFile(ctx, run, name)
		if err == nil {
			defer f.Close()
			err = decodeValues(f, func(value *T) bool { return yield(value, nil) })
		}
		if err != nil {
			yield(nil, fmt.Errorf("read %s of run %d: %w", name, run.Number, err))
		}
	}
}

func decodeValues[T any](r io.Reader, yield func(*T) bool) error {
	var header fileHeader
	decoder := json.NewDecoder(r)
	err := decoder.Decode(&header)
	if err == nil && header.Format != formatVersion {
		return ErrFormat
	}
	for err == nil {
		value := new(T)
		if err = decoder.Decode(value); err == nil && !yield(value) {
			return nil
		}
	}
	if err == io.EOF {
		return nil
	}
	return err
}

func readValue[T any](ctx context.Context, repo *repository.Repository, run repository.Run, name string) (*T, error) {
	for value, err := range readFile[T](ctx, repo, run, name) {
		return value, err
	}
	return nil, fmt.Errorf("%s of run %d is empty: %w", name, run.Number, repository.ErrDamaged)
}

// cursor is a position in a sorted file, for merging it with a listing.
type cursor[T any] struct {
	head  *T // nil at the end, and after an error
	err   error
	next  func() (*T, error, bool)
	close func()
}

func newCursor[T any](values iter.Seq2[*T, error]) *cursor[T] {
	c := &cursor[T]{}
	c.next, c.close = iter.Pull2(values)
	c.pop()
	return c
}

// pop returns the head, and moves to the next value.
func (c *cursor[T]) pop() *T {
	head := c.head
	c.head, c.err, _ = c.next()
	return head
}

// seekRecord advances past a write, and returns its record or nil. It passes the records before it to skip.
func seekRecord(c *cursor[record], key, write string, skip func(*record)) *record {
	precedes := func(r *record) bool {
		if r.Key != key {
			return r.Key < key
		}
		return write != "" && r.Write > write // the versions of a key are ordered newest first
	}
	for c.head != nil && precedes(c.head) {
		skip(c.pop())
	}
	if c.head != nil && c.head.Key == key && c.head.Write == write {
		return c.pop()
	}
	return nil
}

func isDamaged(err error) bool { return errors.Is(err, repository.ErrDamaged) }
