package backup

import (
	"context"
	"iter"
	"maps"
	"slices"
	"strings"

	"granary/core/api/admin/backupapi"
	"granary/prod/internal/backup/repository"
)

// OpenUnfinishedRun prepares to rescue the objects of a run that is in progress or was interrupted. checkpoints is the
// result of Repository.Checkpoints, and must not be empty. The run has no settings yet, so the result is only for
// RestoreToDirectory.
func OpenUnfinishedRun(ctx context.Context, repo *repository.Repository, checkpoints []repository.Run) (*Restore,
	error) {
	newest := checkpoints[0]
	r := &Restore{
		Run:         newest,
		Config:      &backupapi.Backup{},
		Report:      &Report{},
		repo:        repo,
		Result:      RestoreResult{Run: newest.Number},
		checkpoints: map[string][]repository.Run{},
	}
	r.Result.Notes.Addf("run %d is unfinished: only the objects that it has saved so far are restored, without mail "+
		"or K2V items", newest.Number)

	for _, checkpoint := range checkpoints {
		if checkpoint.Cluster != newest.Cluster {
			continue
		}
		files, err := repo.ListFiles(ctx, checkpoint)
		if err := r.tolerateDamage("a checkpoint", err); err != nil {
			return nil, err
		}
		for _, file := range files {
			if name, ok := strings.CutPrefix(file, versionsFolder); ok {
				bucket := strings.TrimSuffix(name, fileSuffix)
				r.checkpoints[bucket] = append(r.checkpoints[bucket], checkpoint)
			}
		}
	}
	for _, bucket := range slices.Sorted(maps.Keys(r.checkpoints)) {
		r.Report.Buckets = append(r.Report.Buckets, &BucketReport{Name: bucket})
	}
	return r, nil
}

// IsUnfinished reports whether r comes from OpenUnfinishedRun.
func (r *Restore) IsUnfinished() bool { return r.checkpoints != nil }

// readManifest streams all records of a bucket. In an unfinished run, an earlier attempt may have got further than a
// later one, so each continues with the keys after those of the later ones.
func (r *Restore) readManifest(ctx context.Context, bucket string) iter.Seq2[*record, error] {
	if !r.IsUnfinished() {
		return readFile[record](ctx, r.repo, r.Run, versionsFile(bucket))
	}
	return func(yield func(*record, error) bool) {
		lastKey := ""
		for _, checkpoint := range r.checkpoints[bucket] {
			covered := lastKey
			for v, err := range readFile[record](ctx, r.repo, checkpoint, versionsFile(bucket)) {
				if err == nil && v.Key <= covered {
					continue
				}
				if !yield(v, err) || err != nil {
					return
				}
				lastKey = v.Key
			}
		}
	}
}
