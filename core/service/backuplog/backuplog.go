// Package backuplog records the runs that backup commands report, and decides when a backup has failed or is overdue.
//
// Each destination has two replicated files: its complete runs, and the attempt since the last of them. They are
// separate so that a delayed heartbeat cannot overwrite the record of a run. A command that is killed reports nothing,
// so an attempt counts as failed once its heartbeats have stopped.
//
// A third file holds the destination's findings: the problems that outlast a complete run, such as damage in an earlier
// run or a failed prune. A fourth holds the arguments with which commands reach an S3 destination.
//
// This package is not public API, and may change at any time.
package backuplog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/cluster/feature"
	"granary/core/cluster/membership"
	"granary/core/lib/codec"
	"granary/core/rt"
	"granary/core/store/bucket"
)

const (
	runsPrefix    = "backup/runs/"
	attemptPrefix = "backup/attempt/"
	accessPrefix  = "backup/access/"

	// featureArguments allows Access and Finding.Flags.
	featureArguments feature.Feature = 8

	// NameMax is the maximum length of a destination's name, in bytes.
	NameMax = 1000
	// repositoriesMax is the number of disks that can take turns at one destination.
	repositoriesMax = 32
	// silenceMax is the time without a heartbeat after which a run counts as killed.
	silenceMax = time.Hour

	// A destination's schedule is estimated from scheduleLength runs that are at least scheduleStep apart.
	scheduleLength = 11
	scheduleStep   = 12 * time.Hour
	day            = 24 * time.Hour
)

// ErrNoSuchDestination means that no run to a destination is recorded.
var ErrNoSuchDestination = errors.New("no backup to this destination is recorded")

// Run is the last complete run to one repository.
type Run struct {
	Repository string `cbor:"1,keyasint"`
	ID         string `cbor:"2,keyasint"`
	Ended      int64  `cbor:"3,keyasint"` // Unix seconds
	// Node names the node on whose machine the command has run. It is empty if that is unknown.
	Node string `cbor:"4,keyasint,omitempty"`
}

// history is the content of a file under runsPrefix. Both lists have the newest entry first.
type history struct {
	Runs     []Run   `cbor:"1,keyasint"`
	Schedule []int64 `cbor:"2,keyasint"` // Unix seconds
}

// attempt is the content of a file under attemptPrefix.
type attempt struct {
	Heartbeat int64  `cbor:"1,keyasint,omitempty"` // Unix seconds; 0 once the command has ended
	Failure   string `cbor:"2,keyasint,omitempty"`
}

// Access holds the ID of the key with which the last run has opened an S3 destination, and the region if it was given.
// It is the content of a file under accessPrefix.
type Access struct {
	Key    string `cbor:"1,keyasint"`
	Region string `cbor:"2,keyasint,omitempty"`
}

// Destination is the state of the backups to one directory or URL.
type Destination struct {
	Name string
	// Runs has an entry for each repository that has been at the destination, newest first.
	Runs             []Run
	Running, Overdue bool
	// Failure describes the last failed attempt. Only a complete run clears it.
	Failure string
	// IntervalDays is the usual time between runs, and at least 1.
	IntervalDays int
	Access       Access // zero if it is unknown
	Condition
}

// Log is a node's access to the records. It reads the node's own copy, so the caller must have caught up before a
// change. Changes fail with *quorum.Error, and can be repeated.
type Log struct {
	Env     rt.Env
	Cluster *membership.Cluster
	Files   *bucket.ClusterStore
}

// RecordAccess remembers how a destination is opened. It does nothing until an upgrade to its level is finished.
func (l *Log) RecordAccess(ctx context.Context, name string, access Access) error {
	if l.Cluster.RequireFeature(featureArguments) != nil {
		return nil
	}
	return l.writeRecord(ctx, accessPrefix+name, access)
}

// RecordHeartbeat records that a run has started, or is still in progress.
func (l *Log) RecordHeartbeat(ctx context.Context, name string) error {
	d, err := l.readDestination(name)
	if err != nil {
		return err
	}
	return l.writeRecord(ctx, attemptPrefix+name, attempt{Heartbeat: l.Env.Wall().Unix(), Failure: d.Failure})
}

// expectsBackups reports whether the cluster, or one that it has replaced, has completed a backup to any destination.
func (l *Log) expectsBackups(all []Destination) bool {
	return l.Cluster.Origin().Confirmed || slices.ContainsFunc(all, func(d Destination) bool { return len(d.Runs) > 0 })
}

// RecordFailure records that a run has failed. Until backups are expected, it ignores a destination at which no run has
// started, because the operator is still trying the command out.
func (l *Log) RecordFailure(ctx context.Context, name, reason string) error {
	all, err := l.Destinations()
	isKnown := slices.ContainsFunc(all, func(d Destination) bool { return d.Name == name })
	if err != nil {
		return err
	}
	if !isKnown && !l.expectsBackups(all) {
		return nil
	}
	return l.writeRecord(ctx, attemptPrefix+name, attempt{Failure: reason})
}

// RecordCompletion records a run that is complete and durable. node is the value of Run.Node.
func (l *Log) RecordCompletion(ctx context.Context, name, repository, id, node string) error {
	run := Run{Repository: repository, ID: id, Ended: l.Env.Wall().Unix(), Node: node}

	var h history
	if err := l.readRecord(runsPrefix+name, &h); err != nil {
		return err
	}
	if err := l.writeRecord(ctx, runsPrefix+name, h.withRun(run)); err != nil {
		return err
	}
	return l.Files.WriteFile(ctx, attemptPrefix+name, nil)
}

// Forget removes the records of a destination.
//
// Errors: ErrNoSuchDestination.
func (l *Log) Forget(ctx context.Context, name string) error {
	names, err := l.listNames()
	if err != nil {
		return err
	}
	if !slices.Contains(names, name) {
		return fmt.Errorf("%.200q: %w", name, ErrNoSuchDestination)
	}
	prefixes := []string{accessPrefix, attemptPrefix, runsPrefix, findingsPrefix}
	if l.Cluster.RequireFeature(featureArguments) != nil {
		prefixes = prefixes[1:]
	}
	for _, prefix := range prefixes {
		if err := l.Files.WriteFile(ctx, prefix+name, nil); err != nil {
			return err
		}
	}
	return nil
}

// Destinations returns all destinations, sorted by name.
func (l *Log) Destinations() ([]Destination, error) {
	names, err := l.listNames()
	all := make([]Destination, len(names))
	for i := 0; i < len(names) && err == nil; i++ {
		all[i], err = l.readDestination(names[i])
	}
	return all, err
}

func (l *Log) listNames() (names []string, err error) {
	for _, prefix := range []string{runsPrefix, attemptPrefix, findingsPrefix} {
		files, err := l.Files.ListFiles(prefix)
		if err != nil {
			return nil, err
		}
		for _, file := range files {
			names = append(names, strings.TrimPrefix(file, prefix))
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

func (l *Log) readDestination(name string) (Destination, error) {
	var h history
	var a attempt
	if err := errors.Join(l.readRecord(runsPrefix+name, &h), l.readRecord(attemptPrefix+name, &a)); err != nil {
		return Destination{}, err
	}

	now := l.Env.Wall()
	d := Destination{Name: name, Runs: h.Runs, Running: a.Heartbeat != 0, Failure: a.Failure, Overdue: h.isOverdue(now)}
	if d.Running && now.Sub(time.Unix(a.Heartbeat, 0).UTC()) > silenceMax {
		d.Running, d.Failure = false, "the command was killed, or lost contact with the cluster"
	}
	d.IntervalDays = 1
	if intervals := h.listIntervals(); len(intervals) > 0 {
		d.IntervalDays = max(1, int(intervals[(len(intervals)-1)/2].Round(day)/day))
	}
	err := errors.Join(l.readRecord(findingsPrefix+name, &d.Condition), l.readRecord(accessPrefix+name, &d.Access))
	return d, err
}

// readRecord decodes a file. It leaves record unchanged if there is none.
func (l *Log) readRecord(file string, record any) error {
	raw, err := l.Files.LocalFile(file)
	if err == nil && raw != nil {
		err = codec.Unmarshal(raw, record)
	}
	return err
}

func (l *Log) writeRecord(ctx context.Context, file string, record any) error {
	raw, err := codec.Marshal(record)
	if err != nil {
		return err
	}
	return l.Files.WriteFile(ctx, file, raw)
}

func (h history) withRun(run Run) history {
	others := slices.DeleteFunc(h.Runs, func(r Run) bool { return r.Repository == run.Repository })
	h.Runs = append([]Run{run}, others[:min(len(others), repositoriesMax-1)]...)

	h.Schedule = slices.DeleteFunc(h.Schedule, func(at int64) bool { return at > run.Ended }) // a clock was ahead
	if len(h.Schedule) == 0 || run.Ended-h.Schedule[0] >= int64(scheduleStep.Seconds()) {
		h.Schedule = append([]int64{run.Ended}, h.Schedule[:min(len(h.Schedule), scheduleLength-1)]...)
	}
	return h
}

// isOverdue reports whether the last run is more than one and a half intervals old. The interval is at least a day. It
// is the second longest of the recent ones, which allows for weekends but ignores a single outage, or a week until two
// are known. A run that is as far in the future was dated by a wrong clock, and may have any age.
func (h history) isOverdue(now time.Time) bool {
	interval, intervals := 7*day, h.listIntervals()
	if len(intervals) >= 2 {
		interval = max(day, intervals[len(intervals)-2])
	}
	return len(h.Runs) > 0 && now.Sub(time.Unix(h.Runs[0].Ended, 0).UTC()).Abs() > interval*3/2
}

// listIntervals returns the times between the recent runs, shortest first.
func (h history) listIntervals() (intervals []time.Duration) {
	for i := 1; i < len(h.Schedule); i++ {
		intervals = append(intervals, time.Duration(h.Schedule[i-1]-h.Schedule[i])*time.Second)
	}
	slices.Sort(intervals)
	return intervals
}
