package daemon

import (
	"fmt"

	"granary/core/lib/job"
	"granary/prod/internal/config"
)

// applyJobSpeeds replaces the default speed limits of a node's jobs with the configured ones.
func applyJobSpeeds(jobs *job.Registry, c config.Jobs) error {
	limits, err := c.SpeedLimits()
	if err != nil {
		return fmt.Errorf("jobs.speed_limits: %w", err)
	}
	for name, speed := range limits {
		j := jobs.Find(name)
		if j == nil {
			return fmt.Errorf("jobs.speed_limits: this node has no job named %q", name)
		}
		if err := j.SetSpeedLimit(speed); err != nil {
			return fmt.Errorf("jobs.speed_limits: %s: %w", name, err)
		}
	}
	return nil
}

// applyLifecyclePause pauses the lifecycle job if the configuration asks for that.
func (d *Daemon) applyLifecyclePause() {
	if d.opts.Config.Jobs.PauseLifecycle {
		d.node.Jobs().Find("lifecycle").Pause()
		d.log.Warn("lifecycle rules are paused on this node; remove jobs.pause_lifecycle once you have reviewed them")
	}
}
