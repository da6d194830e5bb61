package backuplog

import (
	"context"
	"slices"
	"strings"
	"time"
)

const (
	findingsPrefix = "backup/findings/"
	jobPrefix      = "backup/job/"
	reminderFile   = "backup/reminder-off"

	// findingsMax limits the findings of a destination. The oldest ones are dropped first.
	findingsMax = 32
	// CheckAgeMax is how long a successful check stands in for the verification by runs.
	CheckAgeMax = 90 * day
)

// The topics of findings.
const (
	TopicCheck = "check" // a check has failed for another reason than damage
	TopicPrune = "prune" // a prune has failed
	// TopicRetention means that the owner has to confirm or state a retention.
	TopicRetention = "retention"
	TopicDamage    = "damage" // the backup is damaged
	TopicShrunk    = "shrunk" // most of a bucket has disappeared
	TopicNested    = "nested" // the files of another backup were left out
	TopicLocal     = "local"  // the destination would be lost together with the data
)

// Topics lists all topics of findings.
var Topics = []string{TopicCheck, TopicPrune, TopicRetention, TopicDamage, TopicShrunk, TopicNested, TopicLocal}

// Finding is a problem of a backup that a complete run does not necessarily end.
type Finding struct {
	Topic string `cbor:"1,keyasint"`
	// Repository tells apart the disks that take turns at a destination. It is empty if none could be opened.
	Repository string `cbor:"2,keyasint,omitempty"`
	Text       string `cbor:"3,keyasint"`
	// Flags completes the command that ends the problem, such as --release 3. It is empty if it is unknown.
	Flags []string `cbor:"4,keyasint,omitempty"`
}

// Condition holds the findings of the commands about a destination. It is the content of a file under findingsPrefix.
type Condition struct {
	Findings []Finding `cbor:"1,keyasint,omitempty"` // newest first
	// RoundRuns is the number of runs that it takes to verify all saved data. It is 0 if runs verify nothing, and nil
	// if no run has reported it.
	RoundRuns *int `cbor:"2,keyasint,omitempty"`
	// Checked is the time of the last successful check, in Unix seconds, or 0.
	Checked int64 `cbor:"3,keyasint,omitempty"`
}

// IsUnverified reports whether neither runs nor recent checks look for damage.
func (c Condition) IsUnverified(now time.Time) bool {
	return c.RoundRuns != nil && *c.RoundRuns == 0 && now.Sub(time.Unix(c.Checked, 0).UTC()) > CheckAgeMax
}

// Report is the change that one command makes to a Condition.
type Report struct {
	// Findings replace those of the same topic and repository. One without a text only removes them.
	Findings    []Finding
	RoundRuns   *int // set by runs only
	CheckPassed bool
}

func (c Condition) withReport(r Report, now time.Time) Condition {
	for _, f := range r.Findings {
		c.Findings = slices.DeleteFunc(c.Findings, func(old Finding) bool {
			return old.Topic == f.Topic && (old.Repository == f.Repository || old.Repository == "")
		})
		if f.Text != "" {
			c.Findings = append([]Finding{f}, c.Findings[:min(len(c.Findings), findingsMax-1)]...)
		}
	}
	if r.RoundRuns != nil {
		c.RoundRuns = r.RoundRuns
	}
	if r.CheckPassed {
		c.Checked = now.Unix()
	}
	return c
}

// RecordFindings applies a report. It ignores a check or a prune of an unknown destination, which may be a copy, the
// backup of another cluster, or a typing error.
func (l *Log) RecordFindings(ctx context.Context, name string, r Report) error {
	names, err := l.listNames()
	if err != nil {
		return err
	}
	if isRun := r.RoundRuns != nil; !isRun && !slices.Contains(names, name) {
		return nil
	}

	var c Condition
	if err := l.readRecord(findingsPrefix+name, &c); err != nil {
		return err
	}
	c = c.withReport(r, l.Env.Wall())
	if l.Cluster.RequireFeature(featureArguments) != nil {
		for i := range c.Findings {
			c.Findings[i].Flags = nil
		}
	}
	return l.writeRecord(ctx, findingsPrefix+name, c)
}

// RecordJob records the outcome of a scheduled job, such as a systemd unit. Jobs are separate from destinations,
// because a job can fail before it knows its destination, and because a manual run does not repair it.
func (l *Log) RecordJob(ctx context.Context, name string, failed bool) error {
	return l.setFlag(ctx, jobPrefix+name, failed)
}

// FailedJobs returns the sorted names of the jobs whose last outcome was a failure.
func (l *Log) FailedJobs() ([]string, error) {
	names, err := l.Files.ListFiles(jobPrefix)
	for i := range names {
		names[i] = strings.TrimPrefix(names[i], jobPrefix)
	}
	return names, err
}

// SetReminder switches the warning about a cluster without a backup on or off.
func (l *Log) SetReminder(ctx context.Context, enabled bool) error {
	return l.setFlag(ctx, reminderFile, !enabled)
}

// IsReminderOff reports whether the operator has switched that warning off. An unreadable setting counts as on.
func (l *Log) IsReminderOff() bool {
	raw, err := l.Files.LocalFile(reminderFile)
	return err == nil && raw != nil
}

// setFlag creates or removes a file whose content does not matter.
func (l *Log) setFlag(ctx context.Context, file string, isSet bool) error {
	if isSet {
		return l.Files.WriteFile(ctx, file, []byte{1})
	}
	return l.Files.WriteFile(ctx, file, nil)
}
