package statusapi

import (
	"context"
	"fmt"
	"time"

	"granary/core/api/admin/internal/members"
	"granary/core/api/admin/monitorapi"
	"granary/core/api/admin/nodeinfo"
	"granary/core/api/admin/peer"
	"granary/core/cluster/membership"
	"granary/core/lib/phrase"
	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/core/store/table/gc"
)

// garbageSample is a result of Handler.GarbageBytes, which may start a count in the background. Alerts and readiness
// probes run every few seconds, and reuse it so that they do not keep the disk busy.
type garbageSample struct {
	bytes   int64
	expires time.Duration // on the Env.Now clock
}

// measureGarbage returns the current size of the garbage, and keeps it for recentGarbage.
func (h *Handler) measureGarbage() int64 {
	bytes, lifetime := h.GarbageBytes(), time.Minute
	if bytes > 0 { // the warning has been raised, and only its number can change
		lifetime = 15 * time.Minute
	}
	h.garbage.Store(&garbageSample{bytes, h.Env.Now() + lifetime})
	return bytes
}

func (h *Handler) recentGarbage() int64 {
	if s := h.garbage.Load(); s != nil && h.Env.Now() < s.expires {
		return s.bytes
	}
	return h.measureGarbage()
}

// estimateClusterGarbage returns the size of the garbage in all buckets. Each replica of a bucket counts it, so the sum
// of the nodes that respond is divided by the number of replicas that they hold between them.
func (h *Handler) estimateClusterGarbage(ctx context.Context) (int64, error) {
	reports, _, err := peer.AskAll[monitorapi.NodeDetails](ctx, h.BucketInfo.Peers,
		peer.Request{Action: peer.ActionDetails})
	c := h.Cluster.Status()
	var sum, replicas float64
	for _, report := range reports {
		n, err := members.Find(c, report.ID)
		if err == nil && n.Partitions > 0 && report.GarbageBytes != nil {
			sum += float64(*report.GarbageBytes)
			replicas += float64(n.Partitions) / float64(c.Layout.Params.Partitions)
		}
	}
	return int64(sum / max(1, replicas)), err
}

// garbageWarnings returns a warning if this node cannot free space. An offline replica is reported without waiting
// for a collection to fail, because the first one is attempted only many hours after a deletion.
func (h *Handler) garbageWarnings(f nodeinfo.Process, c membership.Status) (list health.Warnings) {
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
