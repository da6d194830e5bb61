package statusapi

import (
	"cmp"
	"context"
	"slices"
	"time"

	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/monitorapi"
	"granary/core/api/admin/peer"
	"granary/core/api/admin/route"
	"granary/core/rt"
	"granary/core/service/diagnosis"
	"granary/core/service/health"
	"granary/core/service/nodeinfo"
	"granary/core/service/quota"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// UsageReport is the response of GET /v1/usage: the space used by nodes, zones, buckets and access keys.
type UsageReport struct {
	*health.ClusterSpace
	// GarbageBytes estimates the size of the overwritten and deleted objects that await garbage collection, before
	// replication and compression.
	GarbageBytes int64 `json:"garbage_bytes"`

	Buckets []UsageEntry `json:"buckets"` // largest first
	// Keys lists the access keys, each with the total usage of the buckets that it owns, largest first.
	Keys     []UsageEntry    `json:"keys"`
	Warnings health.Warnings `json:"warnings"`
}

// UsageEntry is the logical usage of a bucket or an access key, before replication and compression.
type UsageEntry struct {
	ID      string `json:"id"`
	Name    string `json:"name"`
	Objects int64  `json:"objects"`
	Bytes   int64  `json:"bytes"` // as charged to quotas; see Usage.ChargedBytes
	// TrashBytes is the size of a trash that has an allowance of its own, and is not included in Bytes.
	TrashBytes int64 `json:"trash_bytes,omitempty"`
	// OldVersionBytes is the size of the noncurrent versions and delete markers, with their metadata. It equals
	// TrashBytes if that is present, and is otherwise a part of Bytes.
	OldVersionBytes int64 `json:"old_version_bytes"`
	bucketapi.Quota
	// FreeBytes is how much more can be stored: the minimum of the remaining quota, the owner's remaining
	// quota and the cluster's free space. It is 0 while the trash of a place is full.
	FreeBytes int64  `json:"free_bytes"`
	Error     string `json:"error,omitempty"` // why the usage is unknown
}

const (
	// A usage report queries usageConcurrency buckets at a time, and takes at most usageReportTimeout.
	usageConcurrency   = 64
	usageReportTimeout = 20 * time.Second
)

// GetUsage serves GET /v1/usage.
func (h *Handler) GetUsage(r route.Request, _ route.NoBody) (out UsageReport, err error) {
	s, err := h.Health.Survey(r.Ctx)
	if err != nil {
		return out, err
	}
	out.ClusterSpace = s.Space()
	if out.GarbageBytes, err = h.estimateClusterGarbage(r.Ctx); err != nil {
		return out, err
	}
	out.Warnings = health.Warnings{}
	for _, n := range out.Nodes {
		var process *nodeinfo.Process
		if n.ID == h.Env.Self().String() {
			process = new(h.ProcessInfo(r.Ctx))
		}
		warnings := diagnosis.SpaceWarnings(h.Cluster.Status(), []health.NodeSpace{n}, process)
		out.Warnings = append(out.Warnings, warnings...)
	}
	buckets, err := h.Buckets.LocalBuckets()
	if err != nil {
		return out, err
	}
	keys, err := h.Keys.Keys()
	if err != nil {
		return out, err
	}
	if out.Buckets, err = h.bucketUsages(r.Ctx, buckets); err != nil {
		return out, err
	}

	keys = slices.DeleteFunc(keys, func(k identity.Key) bool { return k.Parent != "" }) // their users own the buckets
	owners := map[identity.KeyID]UsageEntry{}
	for i, b := range buckets {
		if b.Place { // it does not count toward its owner's quota
			continue
		}
		if _, seen := owners[b.Owner]; !seen && b.Owner.Kind() != identity.KindAccessKey {
			if k, err := h.Keys.Key(r.Ctx, b.Owner); err == nil {
				keys = append(keys, k)
			}
		}
		owners[b.Owner] = owners[b.Owner].addUsage(out.Buckets[i])
	}

	out.Keys = make([]UsageEntry, len(keys))
	for i, k := range keys {
		owners[k.ID] = UsageEntry{ID: string(k.ID), Name: k.Name, Quota: bucketapi.Quota{Bytes: k.QuotaBytes}}.
			addUsage(owners[k.ID])
		out.Keys[i] = owners[k.ID].withFreeBytes(out.Free)
	}

	// The free space of a bucket is also limited by the quota of its owner.
	for i, b := range buckets {
		free := out.Free
		if b.StorageClass != "" {
			free = max(free, out.CodedFree)
		}
		if !b.Place {
			free = owners[b.Owner].withFreeBytes(free).FreeBytes
		}
		out.Buckets[i] = out.Buckets[i].withFreeBytes(free)
	}

	largest := func(a, b UsageEntry) int { return cmp.Compare(b.Bytes+b.TrashBytes, a.Bytes+a.TrashBytes) }
	slices.SortStableFunc(out.Buckets, largest)
	slices.SortStableFunc(out.Keys, largest)
	return out, nil
}

// bucketUsages queries the usage of the given buckets concurrently.
func (h *Handler) bucketUsages(ctx context.Context, buckets []bucket.Bucket) ([]UsageEntry, error) {
	ctx, cancel := h.Env.WithTimeout(ctx, usageReportTimeout)
	defer cancel()
	list := make([]UsageEntry, len(buckets))
	return list, rt.Each(ctx, h.Env, "usage", usageConcurrency, len(list), func(ctx context.Context, i int) error {
		b := h.BucketInfo.DescribeBucketWithUsage(ctx, buckets[i])
		list[i] = UsageEntry{ID: b.ID, Name: b.Name, Quota: b.Quota, Error: b.UsageError}
		if u := b.Usage; u != nil {
			list[i].Objects, list[i].Bytes = u.Objects, u.ChargedBytes
			if u.TrashBytes != nil {
				list[i].TrashBytes = *u.TrashBytes
			}
			list[i].OldVersionBytes = u.OldVersionBytes
		}
		return nil
	})
}

// CurrentBytes returns the size of everything but the old versions.
func (e UsageEntry) CurrentBytes() int64 { return e.Bytes - max(0, e.OldVersionBytes-e.TrashBytes) }

// addUsage returns e with the objects and bytes of o added.
func (e UsageEntry) addUsage(o UsageEntry) UsageEntry {
	e.Objects = e.Objects + o.Objects
	e.Bytes = e.Bytes + o.Bytes
	e.OldVersionBytes += o.OldVersionBytes
	e.Error = cmp.Or(e.Error, o.Error)
	return e
}

// withFreeBytes returns e with FreeBytes set to the available space, capped by the remaining quota of e.
func (e UsageEntry) withFreeBytes(available int64) UsageEntry {
	e.FreeBytes = available
	if e.Quota.Bytes > 0 {
		e.FreeBytes = max(0, min(available, e.Quota.Bytes-e.Bytes))
	}
	if (e.Quota.Objects > 0 && e.Objects >= e.Quota.Objects) || (e.Quota.Bytes > 0 && e.TrashBytes >= e.Quota.Bytes) {
		e.FreeBytes = 0
	}
	return e
}

// totalUsageBucketsMax is the number of buckets up to which the status includes their total usage, which costs a
// quorum read for each.
const totalUsageBucketsMax = 1000

// congestedUsageTimeout is how long the status waits for the total usage if the metadata disk is congested. Each
// bucket can then cost several seeks, and the rest of the status matters more.
const congestedUsageTimeout = 750 * time.Millisecond

// totalUsage sums the usage of all buckets. Errors are reported in the result so that they do not fail the
// status request.
func (h *Handler) totalUsage(ctx context.Context, exceedsMemory bool) *TotalUsage {
	if n, err := h.Buckets.CountBuckets(bucket.Set{}); err == nil && n > totalUsageBucketsMax {
		return &TotalUsage{Buckets: n, Error: "there are too many buckets to add up here: see granary usage"}
	}

	all, err := h.Buckets.LocalBuckets()
	if err != nil {
		return &TotalUsage{Error: err.Error()}
	}

	ids := make([]bucket.BucketID, len(all))
	for i, b := range all {
		ids[i] = b.ID
	}

	// Congestion is detected from slow commits, and right after a start there have been none.
	isCongested := exceedsMemory || h.Tables.Throttle().IsSelfCongested()
	timeout := bucketapi.UsageTimeout
	if isCongested {
		timeout = congestedUsageTimeout
	}
	ctx, cancel := h.Health.Endpoint.WithTimeout(ctx, timeout)
	defer cancel()
	sum, err := quota.SumUsage(ctx, h.Env, ids, h.Usage.Usage)
	if err != nil && isCongested && ctx.Err() != nil {
		return &TotalUsage{Buckets: len(all), Error: "the metadata disk is busy: try again, or see granary usage"}
	}
	if err != nil {
		return &TotalUsage{Buckets: len(all), Error: err.Error()}
	}
	return &TotalUsage{Buckets: len(all), Usage: bucketapi.UsageOf(sum)}
}

// estimateClusterGarbage returns the size of the garbage in all buckets. Each replica of a bucket counts it, so the sum
// of the nodes that respond is divided by the number of replicas that they hold between them.
func (h *Handler) estimateClusterGarbage(ctx context.Context) (int64, error) {
	reports, _, err := peer.AskAll[monitorapi.NodeDetails](ctx, h.Peers,
		peer.Request{Action: peer.ActionDetails})
	c := h.Cluster.Status()
	var sum, replicas float64
	for _, report := range reports {
		n, err := route.FindNode(c, report.ID)
		if err == nil && n.Partitions > 0 && report.GarbageBytes != nil {
			sum += float64(*report.GarbageBytes)
			replicas += float64(n.Partitions) / float64(c.Layout.Params.Partitions)
		}
	}
	return int64(sum / max(1, replicas)), err
}
