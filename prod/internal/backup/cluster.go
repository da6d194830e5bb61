package backup

import (
	"context"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"sync/atomic"

	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/mail"
	"granary/prod/internal/backup/contents"
)

// Cluster is the cluster that is backed up or restored into. It must be safe for concurrent use.
type Cluster interface {
	// ReadConfig returns the identities, buckets and settings.
	ReadConfig(context.Context) (*backupapi.Backup, error)
	ListBuckets(context.Context) ([]bucketapi.Bucket, error)
	// OpenBucket returns the contents of a bucket. Unless id is empty, they are never those of a later bucket of that
	// name.
	OpenBucket(name, id string) Bucket
	OpenMail() (MailStore, error)
	// CheckReady returns an error if the cluster cannot serve any request.
	CheckReady(context.Context) error
}

// Bucket has the methods of contents.Bucket.
type Bucket interface {
	List(ctx context.Context, prefix string) iter.Seq2[contents.Entry, error]
	Stat(context.Context, contents.Entry) (contents.Version, error)
	Read(context.Context, contents.Entry) (contents.Version, io.ReadCloser, error)
	ReadCurrent(ctx context.Context, key string) (contents.Version, io.ReadCloser, error)
	Restore(context.Context, contents.Version, contents.Mode, func() (io.ReadCloser, error)) (contents.Result, error)
	IsReadable(context.Context, contents.Entry) (bool, error)
	Repair(context.Context, contents.Entry, func() (io.ReadCloser, error)) error
	Items(context.Context) iter.Seq2[contents.Item, error]
	RestoreItems(context.Context, iter.Seq2[contents.Item, error], contents.Mode) (map[contents.Outcome]int, error)
}

// MailStore has the backup methods of mail.Store.
type MailStore interface {
	BackUp(ctx context.Context, archive mail.Archive, keep int) ([]mail.TransferResult, error)
	Restore(context.Context, mail.Archive, mail.RestoreOptions) ([]mail.TransferResult, error)
}

// Selector selects the object whose key is Prefix, and those in the folder of that name. Without a prefix, it
// selects the whole bucket with its K2V items. The zero value selects everything.
type Selector struct{ Bucket, Prefix string }

// UnmarshalText parses BUCKET[/PREFIX].
func (s *Selector) UnmarshalText(text []byte) error {
	s.Bucket, s.Prefix, _ = strings.Cut(strings.TrimPrefix(string(text), "s3://"), "/")
	if s.Bucket == "" {
		return fmt.Errorf("%q: expected BUCKET or BUCKET/PREFIX", text)
	}
	return nil
}

// MarshalText returns BUCKET[/PREFIX].
func (s Selector) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// String returns BUCKET[/PREFIX].
func (s Selector) String() string {
	if s.Prefix == "" {
		return s.Bucket
	}
	return s.Bucket + "/" + s.Prefix
}

// matches reports whether s selects a key. The empty key stands for the whole bucket.
func (s Selector) matches(bucket, key string) bool {
	rest, hasPrefix := strings.CutPrefix(key, s.Prefix)
	endsSegment := s.Prefix == "" || strings.HasSuffix(s.Prefix, "/") || rest == "" || rest[0] == '/'
	if s.Bucket == "" {
		return true
	}
	return s.Bucket == bucket && hasPrefix && endsSegment
}

// Exclusions describes what a run leaves out on purpose.
type Exclusions struct {
	Paths []Selector `json:"paths,omitempty"`
	SSEC  bool       `json:"sse_c,omitempty"` // objects that are encrypted with their clients' keys
}

func (e Exclusions) matches(bucket, key string) bool {
	return slices.ContainsFunc(e.Paths, func(s Selector) bool { return s.matches(bucket, key) })
}

// String lists the exclusions, and is empty if there are none.
func (e Exclusions) String() string {
	var names []string
	for _, s := range e.Paths {
		names = append(names, s.String())
	}
	if e.SSEC {
		names = append(names, "SSE-C objects")
	}
	return strings.Join(names, ", ")
}

// Progress counts the work of a backup or restore while it runs.
type Progress struct {
	Entries atomic.Int64 // versions, items and messages that have been handled
	Bytes   atomic.Int64 // content that has been read
}

// countingReader adds the bytes that it reads to a Progress.
type countingReader struct {
	io.ReadCloser
	progress *Progress
}

// Read implements io.Reader.
func (r countingReader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	r.progress.Bytes.Add(int64(n))
	return n, err
}
