package monitorcmd

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/monitorapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/config"
)

type jobListCmd struct{}

// Run lists the node's background jobs.
func (jobListCmd) Run(a *app.App) error {
	return app.CallAndShow(a, admin.ListJobs, nil, printJobs)
}

// isIdle reports whether a job has no work, and needs no attention.
func isIdle(j monitorapi.Job) bool {
	return j.Done == j.Total && j.ETASeconds == 0 && j.Error == "" && !j.Paused
}

// printJobs prints the busy jobs before the idle ones, and otherwise keeps their order.
func printJobs(a *app.App, list []monitorapi.Job) {
	busy := slices.DeleteFunc(slices.Clone(list), isIdle)
	idle := slices.DeleteFunc(slices.Clone(list), func(j monitorapi.Job) bool { return !isIdle(j) })

	t := a.NewTable("JOB", "PASS", "PROGRESS", "RATE", "ETA", "LIMIT", "STATE")
	for _, j := range slices.Concat(busy, idle) {
		state := "running"
		switch {
		case j.Paused:
			state = "paused"
		case isIdle(j):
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
			rate = strings.TrimPrefix(rate+", "+config.Size(j.BytesRate).FormatRounded()+"/s", ", ")
		}

		limit := ""
		if j.Speed > 0 {
			limit = config.Size(j.Speed).FormatRounded() + "/s"
		}
		if j.ETASeconds > 0 {
			eta = (time.Duration(j.ETASeconds) * time.Second).String()
		}
		t.AddRow(j.Name, j.Passes+1, fmt.Sprintf("%d of %d %s", j.Done, j.Total, j.Unit), rate, eta, limit, state)
	}
	t.Flush("no background jobs on this node")
}

type jobPauseCmd struct {
	Job  string `arg:"" help:"Job name, as shown by granary job list."`
	Node string `placeholder:"NODE" help:"Node that runs the job (default: this node)."`
}

// Run pauses a background job.
func (c jobPauseCmd) Run(a *app.App) error {
	return app.CallAndShow(a, admin.PauseJob.For(c.Job), monitorapi.JobQuery{Node: c.Node}, printJob)
}

type jobResumeCmd jobPauseCmd

// Run resumes a paused background job.
func (c jobResumeCmd) Run(a *app.App) error {
	return app.CallAndShow(a, admin.ResumeJob.For(c.Job), monitorapi.JobQuery{Node: c.Node}, printJob)
}

type jobThrottleCmd struct {
	Job   string `arg:"" help:"Job name, as shown by granary job list."`
	Speed string `arg:"" help:"Rate, such as 100M (bytes per second) or 20Mbit/s; 0 removes the limit."`
}

// Run limits the throughput of a background job.
func (c jobThrottleCmd) Run(a *app.App) error {
	speed, err := config.ParseJobSpeed(c.Speed)
	if err != nil {
		return app.UsageError(fmt.Errorf("%.40q: %w", c.Speed, err))
	}
	in := monitorapi.ThrottleJobRequest{BytesPerSecond: speed}
	return app.CallAndShow(a, admin.ThrottleJob.For(c.Job), in, printJob)
}

func printJob(a *app.App, j monitorapi.Job) { printJobs(a, []monitorapi.Job{j}) }

// Job holds the subcommands of granary job.
type Job struct {
	List     jobListCmd     `cmd:"" help:"List this node's background jobs and their progress."`
	Pause    jobPauseCmd    `cmd:"" help:"Pause a job until it is resumed or the node restarts."`
	Resume   jobResumeCmd   `cmd:"" help:"Resume a paused job."`
	Throttle jobThrottleCmd `cmd:"" help:"Limit a job's throughput in bytes per second."`
}
