package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/backupapi"
	"granary/core/store/bucket"
	"granary/prod/internal/backup"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// inspectRollback returns a risk if the backup lacks the last run that the cluster has recorded for it. Removing the
// newest runs needs no passphrase, and leaves a backup that is otherwise valid.
func (c restoreCmd) inspectRollback(ctx context.Context, server *app.Client, repo *repository.Repository) ([]string,
	error) {
	var recorded backupapi.Destinations
	if err := admin.ListBackupDestinations.Call(ctx, server, nil, &recorded); err != nil {
		return nil, fmt.Errorf("ask the cluster for its last run: %w", err)
	}
	runs, err := repo.Runs(ctx)
	if err != nil {
		return nil, err
	}
	if _, err := checkLastRun(recorded.Destinations, recordName(c.Location), repo.ID(), runs); err != nil {
		return []string{err.Error() + ", so it may have been rolled back"}, nil
	}
	return nil, nil
}

// inspectCluster returns the risks of restoring a run into this cluster as a whole.
func inspectCluster(ctx context.Context, cluster adminCluster, r *backup.Restore) (risks []string, err error) {
	config, err := cluster.ReadConfig(ctx)
	if err != nil {
		return nil, err
	}
	if !config.Continues(r.Run.Cluster) {
		risks = append(risks, "the run is from another cluster")
	}
	if r.Config.Encrypted && !config.Encrypted {
		risks = append(risks, "the data was encrypted at rest, but this cluster is not")
	}
	return risks, nil
}

// inspectRetention notes the default retention of a target bucket. In compliance mode, it also returns a risk.
func (c restoreCmd) inspectRetention(a *app.App, r *backup.Restore, name string,
	target backupapi.RestoreTarget) ([]string, error) {
	if target.RetentionMode == "" {
		return nil, nil
	}
	until := target.RetainUntil.UTC().Format(display.TimestampLayout)
	r.Result.Notes.Addf("restored objects in %s get its default retention: %s mode, until %s", name,
		strings.ToLower(target.RetentionMode), until)
	if target.RetentionMode != bucket.Compliance.String() {
		return nil, nil
	}

	// The restore stops at the same damage in the manifest, and reports it.
	totals, err := r.SumFiles(a.Ctx, backup.Selector{Bucket: name, Prefix: c.Path.Prefix}, false)
	if err != nil && !errors.Is(err, repository.ErrDamaged) {
		return nil, err
	}
	if totals.Files == 0 {
		return nil, nil
	}
	return []string{fmt.Sprintf("the bucket %s has a default retention in compliance mode: up to %s (%s) will be "+
		"locked, and nobody can delete them before %s", name, display.Count(totals.Files, "object"),
		display.Size(totals.Bytes), until)}, nil
}
