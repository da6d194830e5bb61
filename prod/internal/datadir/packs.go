package datadir

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"granary/core/cluster/feature"
	"granary/core/cluster/membership"
	"granary/core/rt"
	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/prod/internal/config"
)

// featurePacks stores blocks in packs, which version 0.2 cannot read.
const featurePacks = feature.Feature(membership.Level3)

// packMaintenanceInterval bounds the writes that a start has to scan after a crash, and the rate of compaction.
const packMaintenanceInterval = 2 * time.Second

// packCompactionRetryDelay follows a failed compaction, each of which may end a pack.
const packCompactionRetryDelay = 10 * time.Minute

// mayWritePacks implements diskfs.Options.UsePacks.
func (st *Storage) mayWritePacks() bool {
	cluster := st.cluster.Load()
	return cluster != nil && cluster.RequireFeature(featurePacks) == nil
}

// startPackMaintenance starts a task for each disk, so that a slow one does not delay the others.
func (st *Storage) startPackMaintenance() {
	for i := range st.disk.slots {
		rt.NewGroup(st.env, st.env.Background()).Keep("pack maintenance", func(ctx context.Context) error {
			var last error
			var compactFrom time.Duration
			for st.env.Sleep(ctx, rt.UntilTick(st.env, packMaintenanceInterval)) == nil {
				member := st.disk.MemberDisks()[i]
				if !member.IsOnline() {
					continue
				}
				disk, watchdog := fileDisk(member), st.disk.Watchdog(member.ID)
				if disk.TakeLoss() {
					st.log.Warn("a pack has been deleted or truncated; searching for missing blocks", "at", member.Name)
					st.node.BlockRepair().SearchForMissing()
				}
				if last == nil && !disk.NeedsMaintenance() {
					continue
				}

				err := disk.MaintainWith(ctx, watchdog.Run)
				if err != nil && last == nil && ctx.Err() == nil {
					st.log.Warn("the space of removed blocks may not be freed", "err", err)
				}
				last = err

				// A drain is one walk of the disk, which would miss the blocks that are moved to a new pack.
				if member.IsDraining() || st.env.Now() < compactFrom {
					continue
				}
				err = watchdog.Run(func() error { return disk.Compact(ctx) })
				if err != nil && ctx.Err() == nil {
					st.log.Warn("the compaction of packs has failed, and will be retried", "err", err)
					compactFrom = st.env.Now() + packCompactionRetryDelay
				}
			}
			return nil
		})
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
		pause := fileDisk(m).CompactionPause()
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
