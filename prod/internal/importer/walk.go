package importer

import (
	"context"
	"fmt"
	"iter"
	"slices"

	s3client "granary/core/s3/client"
	"granary/core/s3/transfer"
	"granary/prod/internal/system/parallel"
)

// versionsMax is the maximum number of versions per key.
const versionsMax = 100_000

// overfullElement is the XML name of the last entry in a group from which further versions were left out.
const overfullElement = "Overfull"

var errTooManyVersions = permanentError{fmt.Errorf("more than %d versions: expire old ones, or add --latest",
	versionsMax)}

func isOverfull(group []s3client.Version) bool {
	return len(group) > 0 && group[len(group)-1].XMLName.Local == overfullElement
}

// keyVersions holds the versions of one key in the source and in the destination, oldest first.
type keyVersions struct {
	key       string
	from, to  []s3client.Version
	unlisted  bool   // the source has the key, but does not list it
	mislisted bool   // a listing of the source has contradicted its current state
	err       error  // the reason why the state in the source is unknown, or nil
	ownETag   string // of the copy that this run has written, if any
	// currentETag is that of the destination's current object while versions are appended, or "" if it has none.
	currentETag string
	// readBack holds the IDs of the destination versions that have been read. It is nil in a pass that reads none.
	readBack map[string]bool
	// trustsDates is set if a file with the size and date of its copy need not be read.
	trustsDates bool
	// checksHeaders is set if a copy of the current version must have its headers, even if the dates are equal.
	checksHeaders bool
}

// keyWork is a key of a task.
type keyWork struct {
	m *BucketTask
	keyVersions
}

// size returns the bytes that the key has in the source.
func (w keyWork) size() (size int64) {
	if len(w.from) == 0 { // the source may have it without listing it
		return transfer.UnknownSize
	}
	for n := range w.from {
		size += w.from[n].Size
	}
	return size
}

// keyVisitor processes one key. It is called concurrently.
type keyVisitor func(context.Context, *BucketTask, keyVersions) error

// forEachKey calls visit for every key that the tasks' sources or destinations list. It stops at the first
// error.
func (i *Importer) forEachKey(ctx context.Context, tasks []BucketTask, visit keyVisitor) error {
	return i.visitKeys(ctx, func(yield func(keyWork, error) bool) {
		for n := range tasks {
			m := &tasks[n]
			for p, err := range mergeListings(groupByKey(sortListing(m.listSource(ctx), sortRunMax)),
				groupByKey(m.To.ListObjects(ctx, m.versions))) {
				if !yield(keyWork{m, p}, err) {
					return
				}
			}
		}
	}, visit)
}

// visitKeys resolves and visits keys concurrently. It stops at the first error.
func (i *Importer) visitKeys(ctx context.Context, keys iter.Seq2[keyWork, error], visit keyVisitor) error {
	return parallel.ForEach(ctx, keys, keyWork.size, func(ctx context.Context, w keyWork) error {
		err := i.resolveKey(ctx, w.m, &w.keyVersions)
		if err == nil {
			err = visit(ctx, w.m, w.keyVersions)
		}
		if err != nil {
			return fmt.Errorf("%s/%s: %w", w.m.To.Name, w.key, err)
		}
		return nil
	})
}

// groupByKey groups a sorted listing by key, and reverses each group.
func groupByKey(all listing) iter.Seq2[[]s3client.Version, error] {
	return func(yield func([]s3client.Version, error) bool) {
		var group []s3client.Version
		for v, err := range all {
			switch {
			case err != nil:
			case len(group) > 0 && v.Key < group[0].Key:
				err = fmt.Errorf("%q is listed after %q: the store does not list keys in order", v.Key, group[0].Key)
			case len(group) == versionsMax && v.Key == group[0].Key:
				group[0].XMLName.Local = overfullElement
				continue
			}
			if err != nil {
				yield(nil, err)
				return
			}

			if len(group) > 0 && v.Key != group[0].Key {
				slices.Reverse(group)
				if !yield(group, nil) {
					return
				}
				group = nil
			}
			group = append(group, v)
		}

		if len(group) > 0 {
			slices.Reverse(group)
			yield(group, nil)
		}
	}
}

// mergeListings joins the source and destination listings by key.
func mergeListings(from, to iter.Seq2[[]s3client.Version, error]) iter.Seq2[keyVersions, error] {
	return func(yield func(keyVersions, error) bool) {
		nextFrom, stopFrom := iter.Pull2(from)
		defer stopFrom()
		nextTo, stopTo := iter.Pull2(to)
		defer stopTo()

		a, err, _ := nextFrom()
		b, errTo, _ := nextTo()
		for {
			if err == nil {
				err = errTo
			}
			if err != nil {
				yield(keyVersions{}, err)
				return
			}
			if a == nil && b == nil {
				return
			}

			// An exhausted listing is nil. If both have the same key, both advance.
			var p keyVersions
			if b == nil || (a != nil && a[0].Key <= b[0].Key) {
				p.key, p.from = a[0].Key, a
			} else {
				p.key = b[0].Key
			}
			if b != nil && b[0].Key == p.key {
				p.to = b
				b, errTo, _ = nextTo()
			}
			if p.from != nil {
				a, err, _ = nextFrom()
			}

			if !yield(p, nil) {
				return
			}
		}
	}
}
