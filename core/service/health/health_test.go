package health

import (
	"testing"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/layout/outage"
	"granary/core/rt"
)

func TestGrowth(t *testing.T) {
	const day = 24 * 60 * 60
	for name, c := range map[string]struct {
		samples []usageSample
		want    int64
	}{
		"one sample":         {samples: []usageSample{{0, 5, 1}}, want: 0},
		"two days":           {samples: []usageSample{{0, 0, 1}, {day, 900, 1}, {2 * day, 200, 1}}, want: 100},
		"shrinking":          {samples: []usageSample{{0, 50, 1}, {day, 0, 1}}, want: -50},
		"only the last week": {samples: []usageSample{{0, 0, 1}, {day, 9000, 1}, {8 * day, 9070, 1}}, want: 10},
		"another layout":     {samples: []usageSample{{0, 0, 1}, {day, 9000, 2}, {2 * day, 9010, 2}}, want: 10},
		"a clock is set back": {
			samples: []usageSample{{0, 0, 1}, {3 * day, 5, 1}, {day, 10, 1}, {day, 20, 1}},
			want:    20,
		},
	} {
		var h usageHistory
		for _, s := range c.samples {
			h = h.withSample(s)
		}
		if got := h.dailyGrowth(); got != c.want {
			t.Errorf("%s: %d a day, want %d", name, got, c.want)
		}
	}
}

// A node's free space is limited by a disk that is smaller than its capacity or is filled by other programs.
func TestSmallDisk(t *testing.T) {
	for name, c := range map[string]struct {
		used, diskFree, diskTotal, diskReserved int64
		want                                    SpaceUsage
	}{
		"a small disk": {used: 90, diskFree: 10, diskTotal: 100, want: SpaceUsage{Free: 10, Percent: 90}},
		"others fill the disk": {
			used:      1,
			diskFree:  100,
			diskTotal: 1000,
			want:      SpaceUsage{Free: 100, Other: 899, Percent: 90},
		},
		"others leave nothing": {used: 0, diskFree: 0, diskTotal: 1000, want: SpaceUsage{Other: 1000, Percent: 100}},
		"others fill a big disk": {
			used:      0,
			diskFree:  250,
			diskTotal: 9000,
			want:      SpaceUsage{Free: 250, Other: 750, Percent: 75},
		},
		"only the reserve is taken": {
			used:         100,
			diskFree:     300,
			diskTotal:    1100,
			diskReserved: 700,
			want:         SpaceUsage{Free: 300, Reserved: 600, Percent: 25},
		},
		"others take a part": {
			used:         100,
			diskFree:     100,
			diskTotal:    1100,
			diskReserved: 700,
			want:         SpaceUsage{Free: 100, Other: 200, Reserved: 600, Percent: 75},
		},
		"others leave enough": {
			used:      100,
			diskFree:  2000,
			diskTotal: 9000,
			want:      SpaceUsage{Free: 900, Percent: 10},
		},
	} {
		c.want.Capacity = 1000
		c.want.Used = c.used
		c.want.DiskFree = c.diskFree
		r := nodeReport{Blocks: c.used, DiskFree: c.diskFree, DiskTotal: c.diskTotal, Counted: true}
		r.DiskReserved = c.diskReserved
		if got := r.spaceUsage(1000); got != c.want || got.plus(got).Percent != got.Percent {
			t.Errorf("%s: %+v, want %+v; a zone of two: %+v", name, got, c.want, got.plus(got))
		}
	}
	got := nodeReport{Blocks: 80, Metadata: 10, DiskFree: 10, Growth: 4, Counted: true}.spaceUsage(1000)
	want := SpaceUsage{
		Capacity: 1000,
		Used:     90,
		Free:     10,
		Percent:  90,
		DaysLeft: 3,
		Metadata: 10,
		DiskFree: 10,
		growth:   4,
	}
	if got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
}

// A node must not be allowed to stop while it may hold the last copy of a block.
func TestLastCopy(t *testing.T) {
	ids, first := []rt.NodeID{{1}, {2}, {3}}, []layout.Prefix{0}
	lacks, lost := nodeReport{Missing: first, Recoverable: first}, nodeReport{Missing: first}
	silent, waits := nodeReport{failed: true}, nodeReport{InTransit: first}
	needs := outage.PartitionQuorums{Read: outage.QuorumRequirement{
		Set:      layout.QuorumSet{Nodes: ids, Write: 2},
		Eligible: func(rt.NodeID) bool { return true },
	}}
	for name, c := range map[string]struct {
		own, second, third nodeReport
		may                bool
	}{
		"another is whole":  {own: nodeReport{}, second: nodeReport{}, third: lacks, may: true},
		"all lack some":     {own: lacks, second: lacks, third: lacks},
		"one does not tell": {own: nodeReport{}, second: silent, third: lacks},
		"no replica has it": {own: lost, second: lost, third: lost, may: true},
		"only in transit":   {own: waits, second: waits, third: waits, may: true},
		"last in transit":   {own: nodeReport{}, second: lacks, third: waits},
	} {
		s := ClusterSurvey{reports: map[rt.NodeID]nodeReport{ids[0]: c.own, ids[1]: c.second, ids[2]: c.third}}
		s.cluster.Needs = outage.ClusterQuorums{Global: needs, Partitions: []outage.PartitionQuorums{needs}}
		e := s.Status().Needs.FailuresWithout(func(id rt.NodeID) bool { return id == ids[0] })
		if e.IsZero() != c.may {
			t.Errorf("%s: %+v", name, e)
		}
	}
}

// A node that appears offline may stop only if the other replicas can serve every block without it.
func TestLastCopyOnUnreachableNode(t *testing.T) {
	ids, first := []rt.NodeID{{1}, {2}, {3}}, []layout.Prefix{0}
	lacks, lost := nodeReport{Missing: first, Recoverable: first}, nodeReport{Missing: first}
	for name, c := range map[string]struct {
		second, third nodeReport
		coded, may    bool
	}{
		"another is complete":   {third: lacks, may: true},
		"both lack blocks":      {second: lacks, third: lacks},
		"last in transit":       {second: lacks, third: nodeReport{InTransit: first}},
		"no replica has it":     {second: lost, third: lost, may: true},
		"enough fragments":      {coded: true, may: true},
		"a fragment is missing": {third: lacks, coded: true},
	} {
		needs := outage.PartitionQuorums{Read: outage.QuorumRequirement{
			Set:      layout.QuorumSet{Nodes: ids, Write: 2},
			Eligible: func(id rt.NodeID) bool { return id != ids[0] },
		}}
		if c.coded {
			needs.Read.Set.Code = layout.ErasureCode{Data: 2}
		}
		s := ClusterSurvey{reports: map[rt.NodeID]nodeReport{ids[1]: c.second, ids[2]: c.third}}
		s.cluster.Needs = outage.ClusterQuorums{Global: needs, Partitions: []outage.PartitionQuorums{needs}}
		if e := s.Status().Needs.FailuresWithout(func(id rt.NodeID) bool { return id == ids[0] }); e.IsZero() != c.may {
			t.Errorf("%s: %+v", name, e)
		}
	}
}

func TestFreeSpaceWhileCounting(t *testing.T) {
	const capacity, diskFree = 12 << 40, 1 << 40
	var node membership.NodeStatus
	report := nodeReport{DiskTotal: capacity, DiskFree: diskFree}
	survey := ClusterSurvey{reports: map[rt.NodeID]nodeReport{node.ID: report}}
	free, estimated := survey.freeAfterMigration(node, report.spaceUsage(capacity), 0)
	if free != diskFree || !estimated {
		t.Errorf("%d bytes are free, estimated: %v; want an estimate of %d", free, estimated, int64(diskFree))
	}
}
