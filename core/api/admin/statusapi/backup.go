package statusapi

import (
	"fmt"
	"strings"
	"time"

	"granary/core/api/admin/internal/phrase"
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
	for _, d := range all {
		if len(d.Runs) > 0 && d.Runs[0].Ended > s.LastComplete.Unix() {
			s.LastComplete = time.Unix(d.Runs[0].Ended, 0).UTC()
			s.Text = fmt.Sprintf("completed %s, to %s", formatRunEnd(d.Runs[0]), d.Name)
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

// backupWarnings reports failed and overdue backups.
func (h *Handler) backupWarnings() (list health.Warnings) {
	all, err := h.Backups.Destinations()
	if err != nil {
		return nil // damaged metadata has its own warning
	}
	for _, d := range all {
		remedy := fmt.Sprintf("run granary backup create %s, or if that destination is retired, granary backup "+
			"forget %[1]s", phrase.QuoteForShell(d.Name))
		if d.Failure != "" {
			list.Add("backup-failed", d.Name, "the last backup to %s failed (%s): %s", d.Name, d.Failure, remedy)
		} else if d.Overdue {
			list.Add("backup-overdue", d.Name, "no backup to %s has been completed since %s: %s", d.Name,
				formatRunEnd(d.Runs[0]), remedy)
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
