package repairapi

import (
	"net/http"
	"time"

	"granary/core/api/admin/route"
)

// snapshotWait is how long a request waits for its snapshot.
const snapshotWait = 20 * time.Second

// SnapshotResult describes a requested metadata snapshot.
type SnapshotResult struct {
	// Complete is false if the snapshot was not finished after 20 seconds. It then continues in the background,
	// and the job "metadata-snapshot" reports its progress and any error.
	Complete bool   `json:"complete"`
	Name     string `json:"name,omitempty"` // set if the snapshot is complete
}

// CreateSnapshot serves POST /v1/snapshots.
func (h *Handler) CreateSnapshot(r route.Request, _ route.NoBody) (SnapshotResult, error) {
	if h.TakeSnapshot == nil {
		return SnapshotResult{}, &route.Error{
			Status:  http.StatusConflict,
			Code:    "snapshots_disabled",
			Message: "metadata snapshots are disabled on this node: set metadata.snapshots to 1 or more",
		}
	}
	ctx, cancel := h.Env.WithTimeout(r.Ctx, snapshotWait)
	defer cancel()
	name, err := h.TakeSnapshot(ctx)
	if err != nil && ctx.Err() == nil {
		return SnapshotResult{}, &route.Error{
			Status:  http.StatusConflict,
			Code:    "snapshot_failed",
			Message: "cannot take a snapshot: " + err.Error(),
		}
	}
	return SnapshotResult{Complete: err == nil, Name: name}, nil
}
