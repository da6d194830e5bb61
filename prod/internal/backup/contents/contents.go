// Package contents reads and restores the object versions and K2V items of a bucket through the admin API.
//
// It keeps no state. Every call retries transient failures, has no deadline of its own, and can be repeated after an
// interruption. It starts no goroutines, so that its tests can run it against simulated nodes.
package contents

import (
	"context"
	"errors"
	"iter"
	"time"

	"granary/core/api/admin/contentapi"
	"granary/core/api/admin/route"
	"granary/core/rt"
	s3client "granary/core/s3/client"
	"granary/core/store/object"
)

// The records that a backup keeps. Their JSON forms are stable.
type (
	// Entry describes a version or a delete marker in a listing.
	Entry = contentapi.Entry
	// Version holds all attributes of a version.
	Version = contentapi.Version
	// Former is an earlier name of a file in a place.
	Former = contentapi.FormerVersion
	// Header is a header, user metadata, the tags, the ACL or the storage class.
	Header = contentapi.Header
	// Item is a K2V item.
	Item = contentapi.Item
)

// The parameters and results of a restore.
type (
	// Mode selects what a restore may change.
	Mode = object.RestoreMode
	// Outcome is the effect on one version or item.
	Outcome = object.RestoreOutcome
	// Result holds the outcome for a version, and its new ID.
	Result = contentapi.RestoredVersion
)

// Modes and outcomes of a restore; see Bucket.Restore.
const (
	Exact   = object.RestoreExact
	Missing = object.RestoreMissing
	Replace = object.RestoreReplace

	Restored  = object.Restored
	Replaced  = object.Replaced
	Unchanged = object.Unchanged
	Kept      = object.Kept
)

// Failures that a retry cannot cure, for use with errors.Is.
var (
	ErrGone         = errors.New("the version was deleted or overwritten")
	ErrEncrypted    = errors.New("the object is encrypted with SSE-C")
	ErrLost         = errors.New("the cluster has lost the data")
	ErrNoSuchBucket = errors.New("no such bucket")

	ErrNotRepairable = errors.New("the version cannot be repaired with this content")
)

var errorsByCode = map[string]error{
	contentapi.CodeGone:          ErrGone,
	contentapi.CodeEncrypted:     ErrEncrypted,
	contentapi.CodeLost:          ErrLost,
	contentapi.CodeNotRepairable: ErrNotRepairable,
	"no_such_bucket":             ErrNoSuchBucket,
}

// finalError is a failure that is not retried. It also matches kind, unless that is nil.
type finalError struct {
	error
	kind error
}

// Unwrap returns the failure.
func (e finalError) Unwrap() error { return e.error }

// Is reports whether target is the kind of the failure.
func (e finalError) Is(target error) bool { return target == e.kind }

// Bucket gives access to the contents of one bucket. It is safe for concurrent use.
type Bucket struct {
	// Client needs the scope admin, and must not limit the duration of a request.
	Client route.Client
	Name   string
	// ID, if not empty, makes calls fail with ErrNoSuchBucket once the name belongs to another bucket.
	ID string
	// Sleep waits between two attempts, and ends the retries if it fails. Nil means real time.
	Sleep func(context.Context, time.Duration) error
}

// The retries of a request span about half a minute, which outlasts the restart of a node.
const retriesMax = 8

var retryBackoff = rt.Backoff{Min: 200 * time.Millisecond, Max: 10 * time.Second}

// retry calls attempt until it succeeds, fails for good, or has used up its retries.
func (b Bucket) retry(ctx context.Context, attempt func() error) error {
	for retries := 0; ; retries++ {
		err := attempt()
		if e, ok := errors.AsType[*route.Error](err); ok && !isTransient(e) {
			return finalError{err, errorsByCode[e.Code]}
		}
		if _, final := errors.AsType[finalError](err); final || err == nil || retries == retriesMax {
			return err
		}
		if stopped := b.sleep(ctx, retryBackoff.Delay(retries)); stopped != nil {
			return stopped
		}
	}
}

func isTransient(e *route.Error) bool {
	return e.Code != contentapi.CodeLost && s3client.ClassifyResponse(e.Status, e.Code) == s3client.Transient
}

func (b Bucket) sleep(ctx context.Context, d time.Duration) error {
	if b.Sleep != nil {
		return b.Sleep(ctx, d)
	}
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return nil
	}
}

// paginate returns the elements of all pages. An error ends the sequence.
func paginate[T any](read func(cursor string) (page []T, next string, err error)) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		for cursor, more := "", true; more; more = cursor != "" {
			page, next, err := read(cursor)
			if err != nil {
				yield(*new(T), err)
				return
			}
			for _, element := range page {
				if !yield(element, nil) {
					return
				}
			}
			cursor = next
		}
	}
}
