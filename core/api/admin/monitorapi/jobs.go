package monitorapi

import (
	"fmt"
	"net/http"
	"strings"

	"granary/core/api/admin/peer"
	"granary/core/api/admin/route"
	"granary/core/lib/job"
)

// Job is the state of a background job on one node.
type Job struct {
	Name   string `json:"name"`
	Unit   string `json:"unit"` // unit of Done and Total
	Done   int64  `json:"done"`
	Total  int64  `json:"total"`
	Passes int64  `json:"passes"` // number of completed passes
	// Rate is the progress of the current pass in units per second, or 0 if unknown.
	Rate float64 `json:"rate,omitempty"`
	// ETASeconds is the estimated time until the pass completes, or 0 if unknown.
	ETASeconds float64 `json:"eta_seconds,omitempty"`
	// Bytes is the data transferred in the current pass, and BytesRate the transfer rate per second. Both are
	// 0 for a job that transfers no data.
	Bytes     int64   `json:"bytes,omitempty"`
	BytesRate float64 `json:"bytes_per_second,omitempty"`
	// Speed is the job's rate limit in bytes per second, or 0 for no limit.
	Speed  int64  `json:"speed_limit_bytes_per_second,omitempty"`
	Paused bool   `json:"paused,omitempty"`
	Error  string `json:"error,omitempty"` // why the job is not making progress
}

// ThrottleJobRequest is a request to change the rate limit of a job.
type ThrottleJobRequest struct {
	BytesPerSecond int64 `json:"bytes_per_second"` // 0: no limit
}

func jobOf(s job.State) Job {
	return Job{
		Name:       s.Name,
		Unit:       s.Unit,
		Done:       s.Done,
		Total:      s.Total,
		Passes:     s.Passes,
		Rate:       s.Rate,
		ETASeconds: s.ETA.Seconds(),
		Bytes:      s.Bytes,
		BytesRate:  s.BytesRate,
		Speed:      s.Speed,
		Paused:     s.Paused,
		Error:      s.Error,
	}
}

// ListJobs serves GET /v1/jobs.
func (h *Handler) ListJobs(route.Request, route.NoBody) ([]Job, error) { return h.LocalJobs(), nil }

// LocalJobs lists the background jobs of this node.
func (h *Handler) LocalJobs() []Job {
	list := []Job{}
	for _, s := range h.Jobs.States() {
		list = append(list, jobOf(s))
	}
	return list
}

// JobQuery selects the node whose job is paused or resumed.
type JobQuery struct {
	Node string `query:"node" json:"-"` // node name or ID; empty for the responding node
}

// PauseJob serves POST /v1/jobs/{name}/pause.
func (h *Handler) PauseJob(r route.Request, q JobQuery) (Job, error) {
	return peer.AskNamed[Job](r.Ctx, h.Peers, q.Node, peer.Request{
		Action: peer.ActionPauseJob,
		Job:    r.HTTP.PathValue("name"),
	})
}

// ResumeJob serves POST /v1/jobs/{name}/resume.
func (h *Handler) ResumeJob(r route.Request, q JobQuery) (Job, error) {
	return peer.AskNamed[Job](r.Ctx, h.Peers, q.Node, peer.Request{
		Action: peer.ActionResumeJob,
		Job:    r.HTTP.PathValue("name"),
	})
}

// ThrottleJob serves POST /v1/jobs/{name}/throttle.
func (h *Handler) ThrottleJob(r route.Request, in ThrottleJobRequest) (Job, error) {
	if in.BytesPerSecond < 0 {
		return Job{}, &route.Error{
			Status:  http.StatusBadRequest,
			Code:    "invalid_speed_limit",
			Message: fmt.Sprintf("bytes_per_second: %d, want 0 (no limit) or more", in.BytesPerSecond),
		}
	}

	name := r.HTTP.PathValue("name")
	j, err := h.findJob(name)
	if err != nil {
		return Job{}, err
	}
	if err := j.SetSpeedLimit(in.BytesPerSecond); err != nil {
		return Job{}, &route.Error{
			Status:  http.StatusBadRequest,
			Code:    "invalid_speed_limit",
			Message: fmt.Sprintf("%s: %v", name, err),
			Hint:    "these jobs accept a limit: " + strings.Join(job.ListThrottleable(), ", "),
		}
	}
	return jobOf(j.State()), nil
}

// UpdateJob calls f with the named job of this node, and returns the new state of the job.
func (h *Handler) UpdateJob(name string, f func(*job.Job)) (Job, error) {
	j, err := h.findJob(name)
	if err != nil {
		return Job{}, err
	}
	f(j)
	return jobOf(j.State()), nil
}

func (h *Handler) findJob(name string) (*job.Job, error) {
	if j := h.Jobs.Find(name); j != nil {
		return j, nil
	}
	return nil, &route.Error{
		Status:  http.StatusNotFound,
		Code:    "no_such_job",
		Message: fmt.Sprintf("no job named %q on this node", name),
		Hint:    "see granary job list",
	}
}
