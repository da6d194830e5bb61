package cli

import (
	"fmt"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/monitorapi"
	"granary/prod/config"
)

type jobListCmd struct{}

// Run lists the node's background jobs.
func (jobListCmd) Run(a *app) error {
	return callAndPrint(a, admin.ListJobs, nil, a.printJobs)
}

func (a *app) printJobs(list []monitorapi.Job) {
	t := a.newTable("JOB", "PASS", "PROGRESS", "RATE", "ETA", "LIMIT", "STATE")
	for _, j := range list {
		state := "running"
		switch {
		case j.Paused:
			state = "paused"
		case j.Done == j.Total && j.Error == "":
			state = "idle"
		}
		if j.Error != "" {
			state += ": " + j.Error
		}
		rate, eta := "", ""
		if j.Rate > 0 {
			rate = fmt.Sprintf("%.1f/s", j.Rate)
		}
		if j.BytesRate > 0 {
			rate += ", " + config.Size(j.BytesRate).FormatRounded() + "/s"
		}
		limit := ""
		if j.Speed > 0 {
			limit = config.Size(j.Speed).FormatRounded() + "/s"
		}
		if j.ETASeconds > 0 {
			eta = (time.Duration(j.ETASeconds) * time.Second).String()
		}
		t.addRow(j.Name, j.Passes+1, fmt.Sprintf("%d of %d %s", j.Done, j.Total, j.Unit), rate, eta, limit, state)
	}
	t.flush("no background jobs on this node")
}

type jobPauseCmd struct {
	Job  string `arg:"" help:"Job name, as shown by granary job list."`
	Node string `placeholder:"NODE" help:"Node that runs the job (default: this node)."`
}

// Run pauses a background job.
func (c jobPauseCmd) Run(a *app) error {
	return callAndPrint(a, admin.PauseJob.For(c.Job), monitorapi.JobQuery{Node: c.Node}, a.printJob)
}

type jobResumeCmd jobPauseCmd

// Run resumes a paused background job.
func (c jobResumeCmd) Run(a *app) error {
	return callAndPrint(a, admin.ResumeJob.For(c.Job), monitorapi.JobQuery{Node: c.Node}, a.printJob)
}

type jobThrottleCmd struct {
	Job   string `arg:"" help:"Job name, as shown by granary job list."`
	Speed string `arg:"" help:"Bytes per second, such as 100M; 0 removes the limit."`
}

// Run limits the throughput of a background job.
func (c jobThrottleCmd) Run(a *app) error {
	size, err := config.ParseSize(c.Speed)
	if err != nil {
		return err
	}
	in := monitorapi.ThrottleJobRequest{BytesPerSecond: int64(size)}
	return callAndPrint(a, admin.ThrottleJob.For(c.Job), in, a.printJob)
}

func (a *app) printJob(j monitorapi.Job) { a.printJobs([]monitorapi.Job{j}) }
