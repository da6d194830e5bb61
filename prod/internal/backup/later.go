package backup

import (
	"context"
	"errors"
	"io/fs"
	"iter"
	"slices"

	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/prod/internal/backup/contents"
)

// FindWithdrawnPublicObject returns the key of a version that strangers could read or list in b, although one of the
// Later runs has deleted, replaced or hidden it. It returns "" if there is none. RestoreAll deals with objects' ACLs.
func (r *Restore) FindWithdrawnPublicObject(ctx context.Context, b *bucket.Bucket) (key string, err error) {
	if len(r.Later) == 0 || (!b.Policy.AllowsStrangers() && !b.PublicRead) {
		return "", nil
	}
	mayAccess := func(v *record, bound policy.Bound) bool {
		actions := []policy.Action{"s3:GetObject", "s3:ListBucket"}
		if v.Noncurrent {
			actions = []policy.Action{"s3:GetObjectVersion"}
		}
		return slices.ContainsFunc(actions, func(action policy.Action) bool {
			return b.Decide(nil, policy.Request{Action: action, Object: v.Key, Bound: bound}).Allowed
		})
	}
	mayBePublic := func(v *record) bool { return mayAccess(v, policy.UpperBound) }
	compare := func(v, later *record) {
		isRetagged := later != nil && later.Header(object.HeaderTagging) != v.Header(object.HeaderTagging)
		if later == nil || (isRetagged && !mayAccess(v, policy.LowerBound)) {
			key = v.Key
		}
	}
	for _, err := range r.compareWithLater(ctx, b.Name, mayBePublic, compare) {
		if isDamaged(err) { // the restore stops at the same record, and reports it
			break
		}
		if err != nil || key != "" {
			return key, err
		}
	}
	return "", nil
}

// readWithoutWithdrawnACLs streams the records of a bucket. They keep only the ACLs that the Later runs still have.
func (r *Restore) readWithoutWithdrawnACLs(ctx context.Context, bucket string) iter.Seq2[*record, error] {
	hasACL := func(v *record) bool { return v.Header(object.HeaderACL) != "" }
	return r.compareWithLater(ctx, bucket, hasACL, func(v, later *record) {
		if later == nil || !hasACL(later) {
			v.Headers = slices.DeleteFunc(v.Headers, func(h contents.Header) bool { return h.Name == object.HeaderACL })
			r.Result.Notes.Addf("%s is restored without its public ACL, which a later run lacks",
				describeVersion(bucket, v.Entry))
		}
	})
}

// compareWithLater streams the records of a bucket. Before it yields a selected one, it calls compare with the version
// that each of the Later runs has in its place, or nil. It passes over a run that cannot tell, and over one without the
// bucket, for which backupapi.Backup.DisableRevoked blocks all public access.
func (r *Restore) compareWithLater(ctx context.Context, bucket string, isSelected func(*record) bool,
	compare func(v, later *record)) iter.Seq2[*record, error] {
	return func(yield func(*record, error) bool) {
		manifests := make([]*cursor[record], len(r.Later))
		summaries := make([]Summary, len(r.Later))
		for v, err := range r.readRecords(ctx, Selector{Bucket: bucket}) {
			for i, run := range r.Later {
				if err != nil || v.Unsaved != "" || v.Marker || !isSelected(v) {
					break
				}
				if manifests[i] == nil { // most buckets have nothing public
					manifests[i] = newCursor(readFile[record](ctx, r.repo, run, versionsFile(bucket)))
					defer manifests[i].close()
					summaries[i], err = SummaryOf(run)
				}

				m := manifests[i]
				later := seekSuccessor(m, v)
				hasEndedEarly := m.err != nil || (m.head == nil && slices.Contains(summaries[i].Partial, bucket))
				isDeleted := later == nil && !hasEndedEarly && !summaries[i].Excluded.matches(bucket, v.Key)
				if isDeleted || (later != nil && later.Unsaved == "") {
					compare(v, later)
				}
				if !isDamaged(m.err) && !errors.Is(m.err, fs.ErrNotExist) {
					err = errors.Join(err, m.err)
				}
			}
			if !yield(v, err) || err != nil {
				return
			}
		}
	}
}

// seekSuccessor returns the record of a later manifest that stands for v, or nil. A current object is recognized by its
// content, because it may have been uploaded again, or restored into another cluster.
func seekSuccessor(c *cursor[record], v *record) *record {
	skip := func(*record) {}
	if v.Noncurrent {
		return seekRecord(c, v.Key, v.Write, skip)
	}
	seekRecord(c, v.Key, "", skip)
	if c.head != nil && c.head.Key == v.Key && contentKeyOf(c.head.Entry) == contentKeyOf(v.Entry) {
		return c.head
	}
	return nil
}
