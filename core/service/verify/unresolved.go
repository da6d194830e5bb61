package verify

import (
	"context"
	"errors"
	"slices"

	"granary/core/store/bucket"
)

// unreadableDir is the prefix of the replicated files that hold the reports of UnresolvedReports.
const unreadableDir = "verify/unreadable/"

// unreadableFile returns the name under which a report of unreadable objects is kept. There is one for each bucket,
// or all buckets, and each kind of verification.
func unreadableFile(r *Report) string {
	if r.Sample {
		return unreadableDir + "sample/" + r.Bucket
	}
	return unreadableDir + "full/" + r.Bucket
}

// supersedes reports whether r has examined the same buckets as an earlier report, at least as thoroughly.
func (r *Report) supersedes(earlier *Report) bool {
	return (r.Bucket == "" || r.Bucket == earlier.Bucket) && (earlier.Sample || !r.Sample) && r.Unlisted == 0
}

// UnresolvedReports returns the reports from any node that found unreadable objects, unless a later verification has
// examined the same buckets at least as thoroughly, or the bucket was deleted. It reads only local data.
//
// Errors: errors of the metadata store and of ParseSignedReport.
func (v *Verifier) UnresolvedReports() ([]*Report, error) {
	reports, err := v.readUnreadableReports()
	if err != nil || len(reports) == 0 {
		return nil, err
	}
	reports = slices.DeleteFunc(reports, func(r *Report) bool {
		found, failed := v.Buckets.Search(bucket.SearchQuery{From: r.Bucket, Limit: 1})
		err = errors.Join(err, failed)
		return r.Bucket != "" && (len(found) == 0 || found[0].Name != r.Bucket)
	})
	return reports, err
}

func (v *Verifier) readUnreadableReports() (reports []*Report, err error) {
	names, err := v.Buckets.Cluster().ListFiles(unreadableDir)
	for _, name := range names {
		r, failed := v.readReport(name)
		err = errors.Join(err, failed)
		if r != nil {
			reports = append(reports, r)
		}
	}
	return reports, err
}

// updateUnresolved stores a report if it found unreadable objects, and then deletes the reports that it supersedes.
// An interruption therefore leaves a warning too many, never one too few.
func (v *Verifier) updateUnresolved(ctx context.Context, r *Report, raw []byte) error {
	earlier, err := v.readUnreadableReports()
	if err != nil { // must not keep the new report from being published
		v.Env.Warn("cannot read an earlier verification report", "err", err)
	}

	written := ""
	if r.Verdict == Unreadable {
		written = unreadableFile(r)
		if err := v.Buckets.Cluster().WriteFile(ctx, written, raw); err != nil {
			return err
		}
	}

	for _, old := range earlier {
		if name := unreadableFile(old); name != written && r.supersedes(old) {
			if err := v.Buckets.Cluster().WriteFile(ctx, name, nil); err != nil {
				return err
			}
		}
	}
	return nil
}
