package backupapi

import (
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"granary/core/api/admin/route"
	"granary/core/service/backuplog"
	"granary/core/service/diagnosis"
)

// FindingsReport describes what a run, a check or a prune has found out about a backup. It must contain no secrets and
// no object keys, because the scope read can see it.
type FindingsReport struct {
	Destination string `json:"destination"` // absolute path or URL
	// Repository identifies the backup. It is absent if the command could not open it.
	Repository string `json:"repository,omitempty"`
	// Findings replace the earlier ones of the same topics. Other topics remain unchanged.
	Findings []diagnosis.BackupFinding `json:"findings,omitempty"`
	// RoundRuns is the number of runs that it takes to verify all saved data, or 0 if runs verify nothing. Only a run
	// reports it. Without it, a report about an unknown destination is ignored.
	RoundRuns *int `json:"round_runs,omitempty"`
	// CheckPassed is set if the whole backup was read and found intact.
	CheckPassed bool `json:"check_passed,omitempty"`
}

// JobReport is the outcome of a scheduled job that makes backups, such as a systemd unit.
type JobReport struct {
	Name   string `json:"name"`
	Failed bool   `json:"failed"`
}

// ReminderSetting controls the warning about a cluster that has data but no backup.
type ReminderSetting struct {
	Enabled bool `json:"enabled"`
}

// BackupSource describes the cluster to a command that is about to back it up.
type BackupSource struct {
	// FileSystems identifies the file systems on which the responding node stores data, until its machine restarts.
	FileSystems []string `json:"file_systems,omitempty"`
	// HostIDs lists the values of the header X-Amz-Id-2 in the S3 responses of the cluster's nodes.
	HostIDs []string `json:"host_ids,omitempty"`
	// Restored is set if the cluster was created from a backup.
	Restored bool `json:"restored,omitempty"`
	// LifecycleDaySeconds is the length of a day in lifecycle rules, which a development store can shorten.
	LifecycleDaySeconds int64 `json:"lifecycle_day_seconds,omitempty"`
}

func checkName(field, name string) error {
	if name == "" || len(name) > backuplog.NameMax || strings.ContainsFunc(name, unicode.IsControl) {
		return route.BadRequest("the %s must have 1 to %d printable bytes", field, backuplog.NameMax)
	}
	return nil
}

// shortenToLine makes a reported text fit into a warning.
func shortenToLine(text string) string {
	return fmt.Sprintf("%.300s", strings.Join(strings.FieldsFunc(text, unicode.IsControl), " "))
}

// RecordBackupFindings serves POST /v1/backup/findings.
func (h *Handler) RecordBackupFindings(r route.Request, in FindingsReport) (RunReceipt, error) {
	if err := checkName("destination", in.Destination); err != nil {
		return RunReceipt{}, err
	}
	if len(in.Repository) > idMax {
		return RunReceipt{}, route.BadRequest("the ID of the repository must have at most %d bytes", idMax)
	}
	if in.RoundRuns != nil && *in.RoundRuns < 0 {
		return RunReceipt{}, route.BadRequest("round_runs must not be negative")
	}

	report := backuplog.Report{RoundRuns: in.RoundRuns, CheckPassed: in.CheckPassed}
	for _, f := range in.Findings {
		if !slices.Contains(backuplog.Topics, f.Topic) {
			return RunReceipt{}, route.BadRequest("unknown topic %.40q: want one of %q", f.Topic, backuplog.Topics)
		}
		if err := checkName("flags", strings.Join(f.Flags, " ")); err != nil && len(f.Flags) > 0 {
			return RunReceipt{}, err
		}
		report.Findings = append(report.Findings,
			backuplog.Finding{Topic: f.Topic, Repository: in.Repository, Text: shortenToLine(f.Text), Flags: f.Flags})
	}
	return RunReceipt{Recorded: true}, h.Backups.RecordFindings(r.Ctx, in.Destination, report)
}

func describeFindings(d backuplog.Destination, repository string) (list []diagnosis.BackupFinding) {
	for _, f := range d.Findings {
		if f.Repository == repository || f.Repository == "" || repository == "" {
			list = append(list, diagnosis.BackupFinding{Topic: f.Topic, Text: f.Text, Flags: f.Flags})
		}
	}
	return list
}

// RecordBackupJob serves POST /v1/backup/jobs.
func (h *Handler) RecordBackupJob(r route.Request, in JobReport) (RunReceipt, error) {
	if err := checkName("name", in.Name); err != nil {
		return RunReceipt{}, err
	}
	return RunReceipt{Recorded: true}, h.Backups.RecordJob(r.Ctx, in.Name, in.Failed)
}

// SetBackupReminder serves PUT /v1/backup/reminder.
func (h *Handler) SetBackupReminder(r route.Request, in ReminderSetting) (route.EmptyResponse, error) {
	return route.EmptyResponse{}, h.Backups.SetReminder(r.Ctx, in.Enabled)
}

// GetBackupSource serves GET /v1/backup/source.
func (h *Handler) GetBackupSource(r route.Request, _ route.NoBody) (BackupSource, error) {
	process, origin := h.ProcessInfo(r.Ctx), h.Cluster.Origin()
	out := BackupSource{
		Restored:            origin.Confirmed || origin.IsUnconfirmed(),
		LifecycleDaySeconds: int64(process.LifecycleDay / time.Second),
	}
	if process.IdentifyFileSystems != nil {
		out.FileSystems = process.IdentifyFileSystems()
	}
	for _, n := range h.Cluster.Status().Nodes {
		if !n.Removed {
			out.HostIDs = append(out.HostIDs, n.ID.Short())
		}
	}
	return out, nil
}
