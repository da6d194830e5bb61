package diagnosis

import (
	"fmt"
	"time"

	"granary/core/cluster/membership"
	"granary/core/lib/phrase"
	"granary/core/service/health"
	"granary/core/service/members"
	"granary/core/service/nodeinfo"
	"granary/core/service/warning"
	"granary/core/store/table/gc"
)

// garbageSample is a result of Service.GarbageBytes, which may start a count in the background. Alerts and readiness
// probes run every few seconds, and reuse it so that they do not keep the disk busy.
type garbageSample struct {
	bytes   int64
	expires time.Duration // on the Env.Now clock
}

// measureGarbage returns the current size of the garbage, and keeps it for recentGarbage.
func (h *Service) measureGarbage() int64 {
	bytes, lifetime := h.GarbageBytes(), time.Minute
	if bytes > 0 { // the warning has been raised, and only its number can change
		lifetime = 15 * time.Minute
	}
	h.garbage.Store(&garbageSample{bytes, h.Env.Now() + lifetime})
	return bytes
}

func (h *Service) recentGarbage() int64 {
	if s := h.garbage.Load(); s != nil && h.Env.Now() < s.expires {
		return s.bytes
	}
	return h.measureGarbage()
}

// garbageWarnings returns a warning if this node cannot free space. An offline replica is reported without waiting
// for a collection to fail, because the first one is attempted only many hours after a deletion.
func (h *Service) garbageWarnings(f nodeinfo.Process, c membership.Status) (list health.Warnings) {
	offline := members.NamesWhere(c, func(n membership.NodeStatus) bool {
		return n.Partitions > 0 && !n.Connected && !n.Lost
	})
	if len(offline) > 0 && hasCurrentLayout(f, c) && len(connectingNodes(f, c)) == 0 {
		waiting := h.recentGarbage() + h.Blocks.TrimBacklog().Bytes
		if waiting > 0 {
			list.Add(health.Warning{
				Kind: warning.GCStalled,
				Title: fmt.Sprintf("%d MB of deleted, overwritten or converted objects are waiting to be freed",
					(waiting+999_999)/1_000_000),
				Cause:  "No space is freed in partitions with an offline replica.",
				Remedy: fmt.Sprintf("Bring %s back online, or replace the lost nodes.", phrase.JoinNames(offline)),
			})
			return list
		}
	}

	if j := h.Jobs.Find(gc.JobName); j != nil {
		state := j.State()
		remedy := "Correct that. Garbage collection then resumes by itself."
		if state.Paused {
			remedy = "Correct that. The job is paused, so also run `granary job resume gc` on this node."
		}
		if state.Error != "" {
			list.Add(health.Warning{
				Kind:   warning.GCStalled,
				Title:  "the space of overwritten and deleted data is not being reclaimed",
				Cause:  health.Sentence("garbage collection reports: " + state.Error),
				Remedy: remedy,
			})
		}
	}
	return list
}
