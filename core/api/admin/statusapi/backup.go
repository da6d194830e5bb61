package statusapi

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin/internal/phrase"
	"granary/core/api/admin/nodeinfo"
	"granary/core/cluster/membership"
	"granary/core/internal/service/backuplog"
	"granary/core/service/health"
	"granary/core/store/bucket"
)

// Restore identifies the backup that is being restored.
type Restore struct {
	Run string `json:"run"`
	// Cluster is the ID of the cluster that was backed up. Backups of versions up to 0.3 lack it.
	Cluster string `json:"cluster,omitempty"`
}

// BackupSummary describes the last complete backup to any destination.
type BackupSummary struct {
	// LastComplete is the time at which it ended. It is absent if none is recorded.
	LastComplete time.Time `json:"last_complete,omitzero"`
	Text         string    `json:"text"`
	// RoundRuns is the number of runs that it takes to verify all data at that destination, and RoundDays the time
	// that they take, assuming at most one run a day. Both are absent if runs are not known to verify anything.
	RoundRuns int `json:"round_runs,omitempty"`
	RoundDays int `json:"round_days,omitempty"`
}

// BackupDestination describes the backups to one repository. Disks that take turns at one path have an entry each, with
// the same Running, Overdue and Error.
type BackupDestination struct {
	Destination string `json:"destination"` // directory or URL
	// Repository, LastRun and LastComplete describe the last complete run. They are absent if there is none.
	Repository   string    `json:"repository,omitempty"`
	LastRun      string    `json:"last_run,omitempty"`
	LastComplete time.Time `json:"last_complete,omitzero"`
	Running      bool      `json:"running,omitempty"`
	Overdue      bool      `json:"overdue,omitempty"`
	// Error describes the last failure since the last complete run.
	Error string `json:"error,omitempty"`
	// Findings lists the problems that a complete run does not necessarily end.
	Findings []BackupFinding `json:"findings,omitempty"`
}

// BackupFinding is a problem that a backup command has found.
type BackupFinding struct {
	// Topic is check or prune for a failure of that command, or else damage, shrunk, nested or local.
	Topic string `json:"topic"`
	// Text gives the cause or, for shrunk and nested, the buckets. In a report, an empty text ends the problem.
	Text string `json:"text"`
}

func describeRestore(o membership.Origin) *Restore {
	if !o.IsRestoring() {
		return nil
	}
	cluster, _, _ := strings.Cut(o.Clusters, " ")
	return &Restore{Run: o.Run, Cluster: cluster}
}

func formatRunEnd(r backuplog.Run) string {
	return time.Unix(r.Ended, 0).UTC().Format("2006-01-02 15:04 UTC")
}

func (h *Handler) summarizeBackups() *BackupSummary {
	if !h.Backups.IsEnabled() {
		return &BackupSummary{Text: "not recorded until the upgrade is finished"}
	}
	all, err := h.Backups.Destinations()
	if err != nil {
		return &BackupSummary{Text: "unknown: " + err.Error()}
	}

	s := &BackupSummary{Text: "none yet"}
	if h.Backups.IsReminderOff() {
		s.Text = "none, and the reminder is disabled"
	}
	for _, d := range all {
		if len(d.Runs) > 0 && d.Runs[0].Ended > s.LastComplete.Unix() {
			s = summarizeDestination(d)
		}
	}
	for _, d := range all {
		if d.Running {
			s.Text += "; running to " + d.Name
		} else if d.Failure != "" {
			s.Text += "; the last attempt at " + d.Name + " failed"
		}
	}
	return s
}

// summarizeDestination describes a destination that has a complete run.
func summarizeDestination(d backuplog.Destination) *BackupSummary {
	s := &BackupSummary{LastComplete: time.Unix(d.Runs[0].Ended, 0).UTC(),
		Text: fmt.Sprintf("completed %s, to %s", formatRunEnd(d.Runs[0]), d.Name)}
	if d.RoundRuns != nil {
		s.RoundRuns, s.RoundDays = *d.RoundRuns, *d.RoundRuns*d.IntervalDays
	}
	if s.RoundRuns == 1 {
		s.Text += "; each run verifies all of it"
	} else if s.RoundRuns > 1 {
		s.Text += fmt.Sprintf("; a round of verification takes %d runs, about %d days", s.RoundRuns, s.RoundDays)
	}
	return s
}

// missingBackupWarnings reports a cluster that has data, but has never completed a backup. A restored cluster starts
// without any record of runs, so it has this warning until its backups have resumed.
func (h *Handler) missingBackupWarnings(f nodeinfo.Process, c membership.Status,
	getSurvey surveyFunc) (list health.Warnings) {
	canBackUp := hasCurrentLayout(f, c) && h.Backups.IsEnabled() && !h.Cluster.Origin().IsRestoring()
	if !canBackUp || h.Backups.IsReminderOff() {
		return nil
	}
	all, err := h.Backups.Destinations()
	if err == nil && slices.ContainsFunc(all, func(d backuplog.Destination) bool { return len(d.Runs) > 0 }) {
		return nil
	}
	survey, err := getSurvey()
	list.AddIf(err == nil && survey.HasContent(), "backup-missing", "", "the cluster has data but no complete backup: "+
		"schedule granary backup create DEST, or if the data is protected in another way, run granary backup "+
		"reminder --disable")
	return list
}

// backupWarnings reports the problems of each destination, and the scheduled jobs that have failed.
func (h *Handler) backupWarnings() (list health.Warnings) {
	all, err := h.Backups.Destinations()
	if err != nil {
		return nil // damaged metadata has its own warning
	}
	for _, d := range all {
		quoted := phrase.QuoteForShell(d.Name)
		remedy := fmt.Sprintf("run granary backup create %s, or if that destination is retired, granary backup "+
			"forget %[1]s", quoted)
		if d.Failure != "" {
			list.Add("backup-failed", d.Name, "the last backup to %s failed: %s; correct that and %s", d.Name,
				d.Failure, remedy)
		} else if d.Overdue {
			list.Add("backup-overdue", d.Name, "no backup to %s has been completed since %s: %s", d.Name,
				formatRunEnd(d.Runs[0]), remedy)
		}
		list.AddIf(d.IsUnverified(h.Env.Wall()), "backup-unverified", d.Name, "the backup at %s is not being checked "+
			"for damage: stop passing --reread 0, or run granary backup check %s at least every %.0f days", d.Name,
			quoted, backuplog.CheckAgeMax.Hours()/24)
		list = append(list, findingWarnings(d)...)
	}

	jobs, _ := h.Backups.FailedJobs() // damaged metadata has its own warning
	for _, job := range jobs {
		list.Add("backup-job-failed", job, "the scheduled backup job %s failed: correct the error in its log and "+
			"start it again, or if the job is retired, run granary backup report %s --exit-status 0", job,
			phrase.QuoteForShell(job))
	}
	return list
}

// findingWarnings returns a warning for the newest finding of each topic.
func findingWarnings(d backuplog.Destination) (list health.Warnings) {
	quoted, seen := phrase.QuoteForShell(d.Name), map[string]bool{}
	for _, f := range d.Findings {
		if seen[f.Topic] {
			continue
		}
		seen[f.Topic] = true
		where := d.Name
		if f.Repository != "" && len(d.Runs) > 0 && f.Repository != d.Runs[0].Repository {
			where += " (on another disk than the last run)"
		}

		switch f.Topic {
		case backuplog.TopicCheck:
			list.Add("backup-check-failed", d.Name, "the last check of the backup at %s failed: %s; correct that and "+
				"run granary backup check %s", where, f.Text, quoted)
		case backuplog.TopicPrune:
			list.Add("backup-prune-failed", d.Name, "the last prune of the backup at %s failed: %s; correct that and "+
				"prune again", where, f.Text)
		case backuplog.TopicDamage:
			list.Add("backup-damaged", d.Name, "the backup at %s is damaged: %s; each run saves again what the "+
				"cluster still has, and granary backup check %s lists the rest", where, f.Text, quoted)
		case backuplog.TopicShrunk:
			list.Add("backup-bucket-shrunk", d.Name, "most of the contents have disappeared from %s: restore them "+
				"from the backup at %s, or make sure that this was intended; then run granary backup prune %s "+
				"--release RUN", f.Text, where, quoted)
		case backuplog.TopicNested:
			list.Add("backup-nested", d.Name, "the backup at %s leaves out the files of another backup in %s: pass "+
				"the folders that the run's output names to --exclude or --include-backup", where, f.Text)
		case backuplog.TopicLocal:
			list.Add("backup-local", d.Name, "the backup at %s would be lost together with the data: %s; move it "+
				"elsewhere, or accept that by passing --allow-local to one run", where, f.Text)
		}
	}
	return list
}

// restoredReplicationWarnings reports the buckets whose replication is partial since a restore, whatever its backlog.
func (h *Handler) restoredReplicationWarnings() (list health.Warnings) {
	if !h.Cluster.Origin().Confirmed {
		return nil
	}
	all, _ := h.Buckets.Search(bucket.SearchQuery{In: bucket.WithDestinations()}) // damage has its own warning
	for _, b := range all {
		list.AddIf(b.Replication != nil && b.Replication.Restored && len(list) < effectsMax, "replication-restored",
			b.Name, "since the restore, bucket %s replicates only objects that change, and no deletions or K2V items: "+
				"copy back what only its destination has, then set the destination again; see granary bucket "+
				"replicate %s", b.Name, b.Name)
	}
	return list
}
