package object

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// This file divides the deletion of many versions into waves, whose versions are deleted concurrently. Wide waves save
// round trips, but every message of a wave has to cross the slowest link within its timeout.
// Source: DESIGN.md, "Deleting many versions".

const (
	// waveVersionsMax is the number of versions in the widest wave, including those that become current. Each has up to
	// three calls in progress at a peer, which serves only 1,024. Only one request of a node at a time may therefore
	// exceed versionDeletesMax.
	waveVersionsMax = 256
	// deletionBytes is about what the deletion of a version without content sends over the busiest uplink. The first
	// content row of that version crosses it up to deletedTransfers times, and that of a version which becomes current
	// up to restoredTransfers times.
	deletionBytes                       = 8 << 10
	deletedTransfers, restoredTransfers = 4, 12
	// waveBytesFirst limits the first wave, which an uplink of 2 Mbit/s must carry without a timeout in any of its
	// steps. Later waves aim for waveTime or twice their fixed cost, but have at least waveBytesMin, and grow by at
	// most waveGrowthMax.
	waveBytesFirst, waveBytesMin = waveVersionsMax * deletionBytes, versionDeletesMax * deletionBytes
	waveTime, waveGrowthMax      = 3 * time.Second, 4
	// wavesPerProbe is the number of waves for which a measurement of the fixed cost is used.
	wavesPerProbe = 8
	// unweighedDeletionsMax is the number of deletions that fit into the first wave whatever their content.
	unweighedDeletionsMax = waveBytesFirst / (deletionBytes + (deletedTransfers+restoredTransfers)*InlineMax)
)

// removeVersions permanently deletes the versions that removals names at the given indexes, and stores the outcomes at
// the same indexes of results.
func (s *Store) removeVersions(ctx context.Context, b bucket.BucketID, removals []RemoveRequest, indexes []int,
	results []RemoveResult) {
	// During congestion, the disks are the bottleneck, and the pacer divides the work. Without a replica in this zone,
	// weighing the versions would cost round trips of its own.
	pacer := s.tables.Throttle().PacerFor(1, func(int) []byte { return model.PartitionKeyOf(b) })
	if pacer.Congested || len(indexes) <= unweighedDeletionsMax || !s.hasReplicaInZone(b) {
		s.removeVersionWave(ctx, pacer, versionDeletesMax, b, removals, indexes, results)
		return
	}
	width := versionDeletesMax
	if rpc.PriorityOf(ctx) == rpc.Foreground && s.wideDeletion.TryAcquire(1) {
		defer s.wideDeletion.Release(1)
		width = waveVersionsMax
	}
	width = s.env.BatchLimit("object: deleted versions per wave", width)

	targets := s.weighDeletions(ctx, b, removals, indexes, width)

	// The oldest versions come first, so that no wave makes a version current that a later one deletes.
	rest := slices.SortedStableFunc(slices.Values(indexes), func(i, j int) int {
		return strings.Compare(targets[i].rank, targets[j].rank)
	})

	var sizer waveSizer
	previousFailed := false
	for len(rest) > 0 {
		n, total := fillWave(targets, rest, width, sizer.nextBudget())
		began := s.env.Now()
		s.removeVersionWave(ctx, pacer, n, b, removals, rest[:n], results)
		sizer.recordWave(total, s.env.Now()-began)

		// Without a quorum, each further wave would wait for a timeout of its own. Contention causes the same errors,
		// so the failure of a single key, as in a probe, ends the request only after another failed wave.
		failed := !slices.ContainsFunc(rest[:n], func(i int) bool { return !lacksQuorum(results[i].Err) })
		hasOtherKey := func(i int) bool { return removals[i].Key != removals[rest[0]].Key }
		if failed && (previousFailed || slices.ContainsFunc(rest[:n], hasOtherKey)) {
			skipRemovals(removals, rest[n:], results, results[rest[0]].Err)
			return
		}
		rest, previousFailed = rest[n:], failed
	}
}

// fillWave returns how many of the targets at the leading indexes form the next wave, which is at least one, and their
// traffic.
func fillWave(targets []deletionTarget, indexes []int, width int, budget int64) (n int, traffic int64) {
	versions := 0
	for _, i := range indexes {
		t := targets[i]
		versions++
		if t.hasSuccessor {
			versions++
		}
		if n > 0 && (n == width || versions > waveVersionsMax || traffic+t.traffic > budget) {
			break
		}
		n, traffic = n+1, traffic+t.traffic
	}
	return n, traffic
}

// hasReplicaInZone reports whether a node in this zone serves reads of a bucket's rows.
func (s *Store) hasReplicaInZone(b bucket.BucketID) bool {
	view, err := s.topology.View(layout.PrefixOf(model.PartitionKeyOf(b)))
	return err == nil && slices.ContainsFunc(view.ReadSet().Nodes, s.topology.SameZone)
}

// skipRemovals fails the removals at the given indexes because of an earlier failure. It does not wrap that error,
// whose outcome may be unknown, since these versions are certainly untouched.
func skipRemovals(removals []RemoveRequest, indexes []int, results []RemoveResult, failure error) {
	cause := errors.New("not attempted after an earlier failure: " + failure.Error())
	for _, i := range indexes {
		err := quorum.CoordinatorError("write", "version of object "+model.QuoteKey(removals[i].Key), cause, false)
		results[i] = RemoveResult{Version: removals[i].Version, Err: err}
	}
}

// lacksQuorum reports whether a deletion failed for lack of replicas. A conditional write reports a conflict also if
// they stay silent until its deadline. A lost row concerns only its own key.
func lacksQuorum(err error) bool {
	return errors.Is(err, ErrConflict) || (errors.Is(err, quorum.ErrUnavailable) && !errors.Is(err, replica.ErrLost))
}

// waveSizer derives the size of a wave from the duration of the earlier ones. The zero value is ready for the first.
//
// A wave may be slow because of its traffic, or because of the fixed cost of its round trips and syncs, which a smaller
// wave has too. A probe, which is a wave of a single version, tells them apart.
type waveSizer struct {
	// traffic and took describe the latest wave that was not a probe.
	traffic int64
	took    time.Duration
	// fixedCost is the duration of the latest probe, which is valid for untilProbe more waves.
	fixedCost  time.Duration
	untilProbe int
}

// needsProbe reports whether the next wave is a probe. The fixed cost is irrelevant while it is below half of waveTime.
func (z *waveSizer) needsProbe() bool { return z.untilProbe <= 0 && z.took > waveTime/2 }

// nextBudget returns the traffic that the next wave may have. A wave has at least one version regardless.
func (z *waveSizer) nextBudget() int64 {
	switch {
	case z.traffic == 0:
		return waveBytesFirst
	case z.needsProbe():
		return 0
	}
	target := max(waveTime, 2*z.fixedCost)
	growth := min(target.Seconds()/z.took.Seconds(), waveGrowthMax)
	return max(int64(float64(z.traffic)*growth), waveBytesMin)
}

// recordWave records the wave that followed the latest call of nextBudget.
func (z *waveSizer) recordWave(traffic int64, took time.Duration) {
	if z.needsProbe() {
		z.fixedCost, z.untilProbe = took, wavesPerProbe
		return
	}
	z.traffic, z.took = traffic, took
	z.untilProbe--
}

// deletionTarget describes a version that a request deletes, as far as the nearest replica knows it.
type deletionTarget struct {
	rank         string // like VersionRank, but also for the null version
	traffic      int64  // the bytes that the deletion sends over the busiest uplink
	hasSuccessor bool   // another version becomes current
}

// weighDeletions describes the versions that removals names at the given indexes, at the same indexes of its result. It
// ignores errors, which the deletions themselves report.
func (s *Store) weighDeletions(ctx context.Context, b bucket.BucketID, removals []RemoveRequest, indexes []int,
	width int) []deletionTarget {
	nearest := s.atLevel(table.Eventual)
	versions := make([]model.Version, len(indexes))
	_ = rt.Each(ctx, s.env, "read deleted version", width, len(indexes), func(ctx context.Context, n int) error {
		versions[n], _ = nearest.readMetadata(ctx, b, removals[indexes[n]].Key, removals[indexes[n]].Version)
		return nil
	})
	requested := map[model.VersionOrder]model.Version{}
	for _, v := range versions {
		requested[v.OrderKey()] = v
	}

	targets := make([]deletionTarget, len(removals))
	_ = rt.Each(ctx, s.env, "weigh deletion", width, len(indexes), func(ctx context.Context, n int) error {
		r, deleted := removals[indexes[n]], versions[n]
		order, size := deleted.OrderKey(), estimateFirstContentRow(deleted)
		successorSize, hasSuccessor := nearest.estimateSuccessor(ctx, b, r.Key, deleted, requested)
		targets[indexes[n]] = deletionTarget{
			// An ID gives the rank even if the nearest replica lacks the version.
			rank:         cmp.Or(VersionRank(r.Version), string(order[:])),
			traffic:      deletionBytes + deletedTransfers*size + restoredTransfers*successorSize,
			hasSuccessor: hasSuccessor,
		}
		return nil
	})
	return targets
}

// estimateSuccessor is estimateFirstContentRow for the version that becomes current when deleted is gone, if there is
// one. requested has all versions that the same request deletes.
func (s *Store) estimateSuccessor(ctx context.Context, b bucket.BucketID, k Key, deleted model.Version,
	requested map[model.VersionOrder]model.Version) (size int64, exists bool) {
	current, _ := s.readMetadata(ctx, b, k, "")
	if current.Versioning == bucket.Unversioned || current.ID != deleted.ID {
		return 0, false
	}

	// weigh accounts for a candidate, and reports whether the request deletes it. A lock may prevent that deletion.
	weigh := func(candidate model.Version) (isRequested bool) {
		v, isRequested := requested[candidate.OrderKey()]
		if !isRequested || v.Lock != (LockState{}) {
			size, exists = max(size, estimateFirstContentRow(candidate)), true
		}
		return isRequested
	}
	next, _ := s.findNextVersion(ctx, b, k, deleted.SortKey(k))
	for next.IsListable() && weigh(next) {
		next, _ = s.findNextVersion(ctx, b, k, next.SortKey(k))
	}
	if null, _ := s.readMetadata(ctx, b, k, NullVersion); null.IsListable() && null.NewerThan(next) {
		weigh(null)
	}
	return size, exists
}

// estimateFirstContentRow returns the size of a version's inline payload, or of the first segment of its block list. It
// uses only the fields that a listing has.
func estimateFirstContentRow(v model.Version) int64 {
	if v.Size <= InlineMax {
		return v.Size
	}
	return int64(min(model.BlockCount(v.Size, block.SizeMax), model.SegmentBlocks) * model.HashLen)
}
