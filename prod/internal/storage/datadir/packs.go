package datadir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"granary/core/lib/job"
	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/prod/internal/config"
	"granary/prod/internal/storage/diskfs"
)

// packMaintenanceInterval bounds the writes that a start has to scan after a crash, and the rate of compaction.
const packMaintenanceInterval = 2 * time.Second

// packCompactionRetryDelay follows a failed compaction, each of which may end a pack.
const packCompactionRetryDelay = 10 * time.Minute

// packCompactionSpec has no speed limit, because each disk already compacts only one small batch per
// packMaintenanceInterval.
var packCompactionSpec = job.Declare(job.Spec{Name: "pack-compaction", Unit: "bytes"})

// packCompactionJob is the job to which the packMaintainers of all disks report.
type packCompactionJob struct {
	*job.Job
	mu        sync.Mutex
	obstacles []error // by disk
}

// setObstacle records why a disk cannot be compacted; nil clears it.
func (j *packCompactionJob) setObstacle(disk int, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if err != nil || j.obstacles[disk] != nil {
		j.obstacles[disk] = err
		j.SetError(cmp.Or(j.obstacles...))
	}
}

// packMaintainer erases the removed blocks in the packs of one disk, and compacts those packs.
type packMaintainer struct {
	st      *Storage
	disk    int // index in blockDisks.slots
	job     *packCompactionJob
	backlog taskBacklog

	maintenanceErr error         // of the last step
	compactFrom    time.Duration // the end of the delay after a failed compaction
}

// newPackMaintainers returns a maintainer for each disk, and registers their common job.
func (st *Storage) newPackMaintainers(jobs *job.Registry) (all []*packMaintainer) {
	j := &packCompactionJob{Job: jobs.NewJob(packCompactionSpec), obstacles: make([]error, len(st.disk.slots))}
	for i := range st.disk.slots {
		all = append(all, &packMaintainer{st: st, disk: i, job: j, backlog: taskBacklog{job: j.Job}})
	}
	return all
}

// startPackMaintenance starts a task for each disk, so that a slow one does not delay the others.
func (st *Storage) startPackMaintenance() {
	for _, m := range st.newPackMaintainers(st.node.Jobs()) {
		st.startTicking("pack maintenance", packMaintenanceInterval, m.runStep)
	}
}

// runStep does one round of maintenance. A pause of the job stops only compaction, because the rest erases deleted
// data, and keeps the next start short.
func (m *packMaintainer) runStep(ctx context.Context) {
	member := m.st.disk.MemberDisks()[m.disk]
	if !member.IsOnline() {
		m.reportIdle()
		return
	}
	disk := fileDisk(member)
	watchdog := m.st.disk.Watchdog(member.ID)
	if disk.TakeLoss() {
		m.st.log.Warn("a pack has been deleted or truncated; searching for missing blocks", "at", member.Name)
		m.st.node.BlockRepair().SearchForMissing()
	}
	if m.maintenanceErr == nil && !disk.NeedsMaintenance() {
		m.reportIdle()
		return
	}

	err := disk.MaintainWith(ctx, watchdog.Run)
	if err != nil && m.maintenanceErr == nil && ctx.Err() == nil {
		m.st.log.Warn("the space of removed blocks may not be freed", "err", err)
	}
	m.maintenanceErr = err

	// A drain is one walk of the disk, which would miss the blocks that are moved to a new pack.
	if member.IsDraining() {
		m.reportIdle()
		return
	}
	m.backlog.set(disk.CompactionBacklog())
	if m.job.State().Paused || m.st.env.Now() < m.compactFrom {
		return
	}

	err = watchdog.Run(func() error { return disk.Compact(ctx) })
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		m.st.log.Warn("the compaction of packs has failed, and will be retried", "err", err)
		m.compactFrom = m.st.env.Now() + packCompactionRetryDelay
		m.job.setObstacle(m.disk, err)
		return
	}
	m.backlog.set(disk.CompactionBacklog())
	if cause := disk.CompactionPause().Cause; cause != "" {
		err = fmt.Errorf("the disk at %s is not compacted because %s", member.Name, cause)
	}
	m.job.setObstacle(m.disk, err)
}

// reportIdle withdraws the disk's backlog and error from the job.
func (m *packMaintainer) reportIdle() {
	m.backlog.set(0)
	m.job.setObstacle(m.disk, nil)
}

// explainCompactionPause returns the reason why a disk frees no space, or the zero value. last is the reason
// that the disk's last compaction has found, so it is outdated while the job is paused.
func explainCompactionPause(isJobPaused, awaitsCompaction bool, last diskfs.Pause) diskfs.Pause {
	if !isJobPaused {
		return last
	}
	if !awaitsCompaction {
		return diskfs.Pause{}
	}
	return diskfs.Pause{
		Cause:  "an operator has paused the job",
		Remedy: "run `granary job resume pack-compaction` on this node",
	}
}

// packWarnings reports the disks that have an unreadable pack, or cannot free the space of removed blocks.
func (st *Storage) packWarnings() (list health.Warnings) {
	for _, m := range st.disk.MemberDisks() {
		if !m.IsOnline() {
			continue
		}

		// A lack of permission has a warning of its own.
		if err := fileDisk(m).PackScanError(); err != nil && !errors.Is(err, os.ErrPermission) {
			list.Add(health.Warning{
				Kind:    warning.PackUnreadable,
				Subject: m.Name,
				Title:   fmt.Sprintf("a pack on the disk at %s is unreadable", m.Name),
				Cause: fmt.Sprintf("A pack is a file that holds many blocks. They are fetched from other "+
					"replicas, if there are any, and older packs are not compacted. The error was: %v.", err),
				Remedy: health.ReadErrorRemedy + " If the disk is sound, stop the node and repair the file system.",
			})
		}

		size := fileDisk(m).LinkedGarbage()
		if size > 0 {
			list.Add(health.Warning{
				Kind:    warning.PacksHardLinked,
				Subject: m.Name,
				Title: fmt.Sprintf("%s of deleted blocks on the disk at %s cannot be erased",
					config.Size(size).FormatRounded(), m.Name),
				Cause:  "Their pack files have other hard links.",
				Remedy: "Delete the copy that has those links, such as one made by `cp -al`.",
			})
		}
		disk := fileDisk(m)
		pause := explainCompactionPause(st.isJobPaused(packCompactionSpec), disk.AwaitsCompaction(),
			disk.CompactionPause())
		if pause.Cause != "" && !m.IsDraining() {
			list.Add(health.Warning{
				Kind:    warning.CompactionPaused,
				Subject: m.Name,
				Title:   fmt.Sprintf("deleting objects may free no space on the disk at %s", m.Name),
				Cause:   fmt.Sprintf("Its compaction is paused because %s.", pause.Cause),
				Remedy:  fmt.Sprintf("To let compaction resume, %s.", pause.Remedy),
			})
		}
	}
	return list
}
