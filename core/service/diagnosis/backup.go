package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/cluster/membership"
	"granary/core/lib/phrase"
	"granary/core/service/backuplog"
	"granary/core/service/health"
	"granary/core/service/nodeinfo"
	"granary/core/service/warning"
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
	// Destination is its directory or URL.
	Destination string `json:"destination,omitempty"`
	// Node names the node on whose machine that directory is. It is absent for a URL, and if it is unknown.
	Node string `json:"node,omitempty"`
	// Running lists the destinations to which a backup is being written now.
	Running []string `json:"running,omitempty"`
	Text    string   `json:"text"`
	// RoundRuns is the number of runs that it takes to verify all data at that destination, and RoundDays the time
	// that they take, assuming at most one run a day. Both are absent if runs are not known to verify anything.
	RoundRuns int `json:"round_runs,omitempty"`
	RoundDays int `json:"round_days,omitempty"`
}

// BackupDestination describes the backups to one repository. Disks that take turns at one path have an entry each, with
// the same Running, Overdue and Error.
type BackupDestination struct {
	Destination string `json:"destination"` // directory or URL
	// Key is the ID of the access key with which the last run has opened a URL, and Region the region if it was given.
	Key    string `json:"key,omitempty"`
	Region string `json:"region,omitempty"`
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
	// Topic is check or prune for a failure of that command, or else retention, damage, shrunk, nested or local.
	Topic string `json:"topic"`
	// Text gives the cause or, for shrunk and nested, the buckets. In a report, an empty text ends the problem.
	Text string `json:"text"`
	// Flags completes the command that ends the problem: prune for shrunk, and retention for retention.
	Flags []string `json:"flags,omitempty"`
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

func (h *Service) summarizeBackups() *BackupSummary {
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
			s.Running = append(s.Running, d.Name)
			s.Text += "; running to " + d.Name
		} else if d.Failure != "" {
			s.Text += "; the last attempt at " + d.Name + " failed"
		}
	}
	return s
}

// summarizeDestination describes a destination that has a complete run.
func summarizeDestination(d backuplog.Destination) *BackupSummary {
	last := d.Runs[0]
	s := &BackupSummary{
		LastComplete: time.Unix(last.Ended, 0).UTC(),
		Destination:  d.Name,
		Node:         last.Node,
		Text:         fmt.Sprintf("completed %s, to %s", formatRunEnd(last), d.Name),
	}
	if last.Node != "" {
		s.Text += " on " + last.Node
	}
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
func (h *Service) missingBackupWarnings(f nodeinfo.Process, c membership.Status,
	survey health.ClusterSurvey) (list health.Warnings) {
	canBackUp := hasCurrentLayout(f, c) && !h.Cluster.Origin().IsRestoring()
	if !canBackUp || h.Backups.IsReminderOff() {
		return nil
	}
	all, err := h.Backups.Destinations()
	if err == nil && slices.ContainsFunc(all, func(d backuplog.Destination) bool { return len(d.Runs) > 0 }) {
		return nil
	}
	if survey.HasContent() {
		list.Add(health.Warning{
			Kind:  warning.BackupMissing,
			Title: "the cluster has data but no complete backup",
			Cause: "Only a backup protects against mistakes, attacks and the loss of all nodes.",
			Remedy: "With the Debian package, set a destination and a passphrase in /etc/granary/backup.env on one " +
				"node, and run `sudo granary-backup-setup --new` and `sudo systemctl enable --now " +
				"granary-backup.timer` there. Otherwise schedule `granary backup run DEST`, as docs/how-to/backup.md " +
				"describes. If the data is protected in another way, run `granary backup reminder --disable`.",
		})
	}
	return list
}

// backupWarnings reports the problems of each destination, and the scheduled jobs that have failed.
func (h *Service) backupWarnings() (list health.Warnings) {
	all, err := h.Backups.Destinations()
	if err != nil {
		return nil // damaged metadata has its own warning
	}
	jobs, _ := h.Backups.FailedJobs() // damaged metadata has its own warning
	for _, d := range all {
		quoted := phrase.QuoteForShell(d.Name)
		remedy := fmt.Sprintf("start the backup again%s.\nIf you no longer use that destination, run "+
			"`granary backup forget %s`.", describeBackupStart(d, len(all) == 1, jobs), quoted)
		if d.Failure != "" {
			list.Add(health.Warning{
				Kind:    warning.BackupFailed,
				Subject: d.Name,
				Title:   fmt.Sprintf("the last backup to %s failed", d.Name),
				Cause:   fmt.Sprintf("The error was: %s.", strings.TrimSuffix(d.Failure, ".")),
				Remedy:  "Correct that, and " + remedy,
			})
		} else if d.Overdue {
			list.Add(health.Warning{
				Kind:    warning.BackupOverdue,
				Subject: d.Name,
				Title:   fmt.Sprintf("the backup to %s is overdue", d.Name),
				Cause:   fmt.Sprintf("No backup has been completed since %s.", formatRunEnd(d.Runs[0])),
				Remedy:  "Check its schedule, and " + remedy,
			})
		}
		if d.IsUnverified(h.Env.Wall()) {
			list.Add(health.Warning{
				Kind:    warning.BackupUnverified,
				Subject: d.Name,
				Title:   fmt.Sprintf("the backup at %s is not being checked for damage", d.Name),
				Cause:   "Its runs do not read back any stored data, and there has been no recent check.",
				Remedy: fmt.Sprintf("Stop passing --reread 0, or run `granary backup check %s` at least every "+
					"%.0f days.", formatDestination(d), backuplog.CheckAgeMax.Hours()/24),
			})
		}
		list = append(list, findingWarnings(d)...)
	}

	for _, job := range jobs {
		steps := "Look for the error in the job's log, and start the job again."
		if host, unit, ok := parseSystemdJob(job); ok {
			steps = fmt.Sprintf("On %s, look for the error with `sudo journalctl -u %s`, correct it, and run "+
				"`sudo systemctl start %[2]s`.", host, unit)
		}
		list.Add(health.Warning{
			Kind:    warning.BackupJobFailed,
			Subject: job,
			Title:   fmt.Sprintf("the scheduled backup job %s failed", job),
			Cause:   "The job ended with an error, or could not start.",
			Remedy: fmt.Sprintf("%s\nIf the job is no longer used, run `granary backup report %s --exit-status 0`.",
				steps, phrase.QuoteForShell(job)),
		})
	}
	return list
}

// parseSystemdJob splits the name HOST/UNIT.service, under which the package's timer reports. The unit is quoted for a
// shell.
func parseSystemdJob(job string) (host, unit string, ok bool) {
	name, isService := strings.CutSuffix(job, ".service")
	host, unit, hasHost := strings.Cut(name, "/")
	return host, phrase.QuoteForShell(unit), isService && hasHost
}

// describeBackupStart completes the advice to start a backup again. Jobs do not record their destinations, so a failed
// job is known to belong to one only if there is no other of either.
func describeBackupStart(d backuplog.Destination, isOnlyDestination bool, failedJobs []string) string {
	if isOnlyDestination && len(failedJobs) == 1 {
		if host, unit, ok := parseSystemdJob(failedJobs[0]); ok {
			return fmt.Sprintf(" with `sudo systemctl start %s` on %s", unit, host)
		}
	}
	where := ""
	if len(d.Runs) > 0 && d.Runs[0].Node != "" {
		where = " on " + d.Runs[0].Node
	}
	return fmt.Sprintf("%s: with its scheduled job if it has one (for the package's timer, `sudo systemctl start "+
		"granary-backup`), or else with `granary backup create %s`", where, formatDestination(d))
}

// formatDestination returns the arguments of a command that opens a backup.
func formatDestination(d backuplog.Destination) string {
	text := phrase.QuoteForShell(d.Name)
	if d.Access.Key != "" {
		text += " --key " + phrase.QuoteForShell(d.Access.Key)
	}
	if d.Access.Region != "" {
		text += " --region " + phrase.QuoteForShell(d.Access.Region)
	}
	return text
}

// formatFlags returns the flags of a finding for a shell, or the placeholder if it has none.
func formatFlags(f backuplog.Finding, placeholder string) string {
	quoted := phrase.FormatEach(f.Flags, phrase.QuoteForShell)
	return cmp.Or(strings.Join(quoted, " "), placeholder)
}

// findingWarnings returns a warning for the newest finding of each topic.
func findingWarnings(d backuplog.Destination) (list health.Warnings) {
	quoted, seen := formatDestination(d), map[string]bool{}
	for _, f := range d.Findings {
		if seen[f.Topic] {
			continue
		}
		seen[f.Topic] = true
		where := d.Name
		if f.Repository != "" && len(d.Runs) > 0 && f.Repository != d.Runs[0].Repository {
			where += " (on another disk than the last run)"
		}

		w := health.Warning{Subject: d.Name, Cause: health.Sentence(f.Text)}
		switch f.Topic {
		case backuplog.TopicCheck:
			w.Kind = warning.BackupCheckFailed
			w.Title = fmt.Sprintf("the last check of the backup at %s failed", where)
			w.Cause = health.Sentence("the error was: " + f.Text)
			w.Remedy = fmt.Sprintf("Correct that, and run `granary backup check %s`.", quoted)
		case backuplog.TopicRetention:
			w.Kind = warning.BackupRetention
			w.Title = fmt.Sprintf("the retention of the backup at %s needs a confirmation", where)
			w.Remedy = fmt.Sprintf("State how many runs and months to keep with `granary backup retention %s %s`, "+
				"or correct the job's settings.", quoted, formatFlags(f, "--keep RUNS --keep-monthly MONTHS"))
		case backuplog.TopicPrune:
			w.Kind = warning.BackupPruneFailed
			w.Title = fmt.Sprintf("the last prune of the backup at %s failed", where)
			w.Cause = health.Sentence("the error was: " + f.Text)
			w.Remedy = "Correct that, and prune again."
		case backuplog.TopicDamage:
			w.Kind = warning.BackupDamaged
			w.Title = fmt.Sprintf("the backup at %s is damaged", where)
			w.Remedy = fmt.Sprintf("Make another backup, which saves the damaged data again if the cluster still "+
				"has it. Then run `granary backup check %s` to see whether any damage remains.", quoted)
		case backuplog.TopicShrunk:
			w.Kind = warning.BackupBucketShrunk
			w.Title = fmt.Sprintf("most of the contents have disappeared from %s", f.Text)
			w.Cause = fmt.Sprintf("A run of the backup at %s found far less data than an earlier one.", where)
			w.Remedy = fmt.Sprintf("Unless this was intended, restore the contents from the backup. Then allow the "+
				"earlier run to be pruned with `granary backup prune %s %s`.", quoted, formatFlags(f, "--release RUN"))
		case backuplog.TopicNested:
			w.Kind = warning.BackupNested
			w.Title = fmt.Sprintf("the backup at %s leaves out the files of another backup", where)
			w.Cause = fmt.Sprintf("Those files are in %s.", f.Text)
			w.Remedy = "The output of the run names their folders. Pass each one to --exclude to confirm this, " +
				"or to --include-backup to save it."
		case backuplog.TopicLocal:
			w.Kind = warning.BackupLocal
			w.Title = fmt.Sprintf("the backup at %s would be lost together with the data", where)
			w.Remedy = "Move the backup elsewhere, or accept the risk by passing --allow-local to one run."
		default: // a later version has recorded it
			continue
		}
		list.Add(w)
	}
	return list
}

// restoredReplicationWarnings reports the buckets whose replication is partial since a restore, whatever its backlog.
func (h *Service) restoredReplicationWarnings() (list health.Warnings) {
	if !h.Cluster.Origin().Confirmed {
		return nil
	}
	all, _ := h.Buckets.Search(bucket.SearchQuery{In: bucket.WithDestinations()}) // damage has its own warning
	for _, b := range all {
		if b.Replication != nil && b.Replication.Restored && len(list) < effectsMax {
			list.Add(health.Warning{
				Kind:    warning.ReplicationRestored,
				Subject: b.Name,
				Title:   fmt.Sprintf("bucket %s replicates only objects that change", b.Name),
				Cause: "The destination may be newer than the restored backup, so existing objects, deletions " +
					"and K2V items are not sent to it.",
				Remedy: fmt.Sprintf("Copy back the data that only the destination has, and then set the "+
					"destination again. To see the current setting, run `granary bucket replicate %s`.", b.Name),
			})
		}
	}
	return list
}
