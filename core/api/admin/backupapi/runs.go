package backupapi

import (
	"cmp"
	"time"

	"granary/core/api/admin/route"
	"granary/core/service/backuplog"
	"granary/core/service/diagnosis"
)

// The values of RunReport.Event.
const (
	RunStarted   = "started"
	RunCompleted = "completed"
	RunFailed    = "failed"
)

// HeartbeatInterval is how often a running command repeats RunStarted.
const HeartbeatInterval = 10 * time.Minute

// idMax is the maximum length of the ID of a repository or run, in bytes.
const idMax = 128

// RunReport is a report of a backup command. It must contain no secrets.
type RunReport struct {
	Destination string `json:"destination"` // absolute path or URL
	// Event is started, completed or failed. A run that has not repeated started for an hour counts as failed.
	Event string `json:"event"`
	// Repository and Run identify a completed run.
	Repository string `json:"repository,omitempty"`
	Run        string `json:"run,omitempty"`
	Error      string `json:"error,omitempty"` // why the run failed
	// Key is the ID of the access key with which a started run has opened a URL, and Region the region if one was
	// given.
	Key    string `json:"key,omitempty"`
	Region string `json:"region,omitempty"`
}

// RunReceipt is the response to the report of a backup command.
type RunReceipt struct {
	// Recorded is always true.
	Recorded bool `json:"recorded"`
}

// Destinations lists the destinations of backups.
type Destinations struct {
	// Recorded is always true.
	Recorded     bool                          `json:"recorded"`
	Destinations []diagnosis.BackupDestination `json:"destinations"`
}

// ForgetRequest is a request to remove the cluster's record of a destination.
type ForgetRequest struct {
	Destination string `json:"destination"`
}

// RecordBackupRun serves POST /v1/backup/runs.
func (h *Handler) RecordBackupRun(r route.Request, in RunReport) (RunReceipt, error) {
	name, receipt := in.Destination, RunReceipt{Recorded: true}
	if err := checkName("destination", name); err != nil {
		return receipt, err
	}
	switch {
	case in.Event == RunStarted && in.Key != "":
		if err := checkName("key and region", in.Key+in.Region); err != nil {
			return receipt, err
		}
		if err := h.Backups.RecordAccess(r.Ctx, name, backuplog.Access{Key: in.Key, Region: in.Region}); err != nil {
			return receipt, err
		}
		fallthrough
	case in.Event == RunStarted:
		return receipt, h.Backups.RecordHeartbeat(r.Ctx, name)
	case in.Event == RunFailed:
		return receipt, h.Backups.RecordFailure(r.Ctx, name, cmp.Or(shortenToLine(in.Error), "no reason was given"))
	case in.Event != RunCompleted:
		return receipt, route.BadRequest("unknown event %.40q: want started, completed or failed", in.Event)
	case in.Repository == "" || in.Run == "" || max(len(in.Repository), len(in.Run)) > idMax:
		return receipt, route.BadRequest("the IDs of the repository and the run must have 1 to %d bytes", idMax)
	}

	// A command without a token has used this node's socket, so it runs on the same machine.
	node := ""
	if route.TokenOf(r.HTTP).Name == "" {
		node = h.ProcessInfo(r.Ctx).Name
	}
	return receipt, h.Backups.RecordCompletion(r.Ctx, name, in.Repository, in.Run, node)
}

// ListBackupDestinations serves GET /v1/backup/runs.
func (h *Handler) ListBackupDestinations(r route.Request, _ route.NoBody) (Destinations, error) {
	if err := h.Buckets.CatchUp(r.Ctx); err != nil {
		return Destinations{}, err
	}
	out := Destinations{Recorded: true, Destinations: []diagnosis.BackupDestination{}}
	all, err := h.Backups.Destinations()
	for _, d := range all {
		e := diagnosis.BackupDestination{Destination: d.Name, Running: d.Running, Overdue: d.Overdue, Error: d.Failure}
		e.Key, e.Region = d.Access.Key, d.Access.Region
		if len(d.Runs) == 0 {
			e.Findings = describeFindings(d, "")
			out.Destinations = append(out.Destinations, e)
		}
		for _, run := range d.Runs {
			e.Repository = run.Repository
			e.LastRun = run.ID
			e.LastComplete = time.Unix(run.Ended, 0).UTC()
			e.Findings = describeFindings(d, run.Repository)
			out.Destinations = append(out.Destinations, e)
		}
	}
	return out, err
}

// ForgetBackupDestination serves POST /v1/backup/forget.
func (h *Handler) ForgetBackupDestination(r route.Request, in ForgetRequest) (route.EmptyResponse, error) {
	return route.EmptyResponse{}, h.Backups.Forget(r.Ctx, in.Destination)
}
