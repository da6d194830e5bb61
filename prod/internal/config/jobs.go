package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/lib/job"
)

// Jobs configures the background jobs.
type Jobs struct {
	Speeds []string // entries of the form NAME=RATE; see SpeedLimits
	// PauseLifecycle makes the node start with its lifecycle job paused.
	PauseLifecycle bool
}

// jobSpeedMin is the lowest speed limit, in bytes per second. A lower one has most likely lost its unit.
const jobSpeedMin = 1000

// SpeedLimits returns the configured limits by job name, in bytes per second. 0 means unlimited.
func (j Jobs) SpeedLimits() (map[string]int64, error) {
	limits, errs := j.parseSpeeds()
	return limits, errors.Join(errs...)
}

func (l *loader) validateJobs(j Jobs) {
	_, errs := j.parseSpeeds()
	for _, err := range errs {
		l.recordKeyError("jobs.speed_limits", err)
	}
}

func (j Jobs) parseSpeeds() (limits map[string]int64, errs []error) {
	limits = map[string]int64{}
	names := job.ListThrottleable()
	for _, entry := range j.Speeds {
		name, text, _ := strings.Cut(entry, "=")
		name = strings.TrimSpace(name)
		speed, err := ParseJobSpeed(strings.TrimSpace(text))
		if !slices.Contains(names, name) {
			err = fmt.Errorf("expected NAME=RATE for one of the jobs %s", strings.Join(names, ", "))
		} else if _, repeated := limits[name]; repeated {
			err = errors.New("the job is listed twice")
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%.60q: %w", entry, err))
		}
		limits[name] = speed
	}
	return limits, errs
}

// ParseJobSpeed returns a job's speed limit in bytes per second, given a text such as 50M or 20Mbit/s. The result is 0
// for 0 or unlimited. A rate below 1K is an error.
func ParseJobSpeed(text string) (int64, error) {
	if text == "0" || text == "unlimited" {
		return 0, nil
	}
	speed, err := ParseRate(text)
	if text == "" || (err == nil && speed < jobSpeedMin) {
		return 0, errors.New("expected a rate of at least 1K, such as 50M or 20Mbit/s, or unlimited")
	}
	return speed, err
}
