package diagnosis

import (
	"strings"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/service/health"
)

// TestSummarizeHealth checks that each fault changes the state on its own, and that risks without a fault do not.
func TestSummarizeHealth(t *testing.T) {
	warn := func(kind string) func(*Report) {
		return func(s *Report) { s.Warnings = health.Warnings{{Kind: kind}} }
	}
	writesFail := &FaultTolerance{Survives: "nothing", Stopped: true, ReadsWork: true}
	const full, failed = membership.DisksFull, membership.DisksFailed
	for _, c := range []struct {
		disks  membership.DiskState // of node b
		change func(*Report)
		want   string
	}{
		{change: func(*Report) {}, want: "healthy: "},
		{change: warn("single-replica"), want: "healthy: "},
		{change: func(s *Report) { s.Nodes[2].Connected = false }, want: "healthy: "},
		{change: func(s *Report) { s.Nodes[0].Connected = false }, want: "degraded: node a is offline"},
		{
			change: func(s *Report) { s.Nodes[0].Connected, s.Nodes[1].Connected = false, false },
			want:   "degraded: nodes a and b are offline",
		},
		{
			change: func(s *Report) { s.Nodes[0].Connected, s.Nodes[0].Lost = false, true },
			want:   "degraded: node a is marked lost",
		},
		{change: func(*Report) {}, disks: failed, want: "degraded: node b has a failed disk"},
		{change: func(*Report) {}, disks: full, want: "degraded: node b is full"},
		{change: func(s *Report) { s.Nodes[1].Partitions = 0 }, disks: full, want: "healthy: "},
		{
			change: func(s *Report) { s.FaultTolerance = writesFail },
			disks:  full,
			want:   "full: writes are failing, but reads still work; node b is full",
		},
		{
			change: func(s *Report) { s.FaultTolerance = writesFail },
			disks:  full | failed,
			want:   "offline: writes are failing, but reads still work; node b has a failed disk",
		},
		{change: func(s *Report) { s.Integrity.Degraded = 3 }, want: "degraded: 3 of 256 partitions lack a replica"},
		{change: warn("blocks-unavailable"), want: "data-lost: some objects have blocks that are on no reachable node"},
		{change: warn("objects-unreadable"), want: "data-lost: some objects are unreadable"},
		{change: warn("rows-lost"), want: "data-lost: some metadata is lost"},
		{
			change: warn("objects-unreadable"),
			disks:  failed,
			want:   "data-unavailable: some objects are unreadable; node b has a failed disk",
		},
		{
			change: func(s *Report) { s.Warnings.Add(unavailableBlocksWarning("1 block", 1, true, false)) },
			want:   "degraded: the blocks of some objects are being checked",
		},
		{change: warn("future-timestamps"), want: "degraded: the timestamps of a node are in the future"},
		{change: warn("metadata-damaged"), want: "degraded: the metadata of a node is damaged"},
		{change: warn("rows-unreadable"), want: "degraded: the metadata of a node is damaged"},
		{change: func(s *Report) { s.FaultTolerance.Stopped = true }, want: "offline: requests are failing"},
		{change: func(s *Report) { *s = Report{} }, want: "offline: this node does not serve S3"},
		{
			change: func(s *Report) { s.FaultTolerance.Survives, s.Ready = "", false },
			want:   "starting: this node is still connecting to its peers",
		},
	} {
		s := Report{
			Ready:          true,
			FaultTolerance: &FaultTolerance{Survives: "nothing"},
			Integrity:      &Integrity{Partitions: 256},
			Nodes: []Node{{Name: "a", Partitions: 1, Connected: true},
				{ID: "b", Name: "b", Partitions: 1, Connected: true}, {Name: "gateway", Connected: true}},
		}
		c.change(&s)
		h := summarizeHealth(s, healthFacts{disks: map[string]membership.DiskState{"b": c.disks}})
		stateOf := strings.NewReplacer(Full, Offline, DataLost, Degraded, DataUnavailable, Degraded)
		if h.State != stateOf.Replace(h.Verdict) {
			t.Errorf("the state does not match the verdict: %+v", h)
		}
		if h.Verdict+": "+strings.Join(h.Reasons, "; ") != c.want {
			t.Errorf("%+v, want %s", h, c.want)
		}
	}
}

func TestUnsetClockIsNotOfferedForConfirmation(t *testing.T) {
	for year, want := range map[int]bool{1970: false, 2000: false, 2030: true} {
		shown := time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC)
		date := membership.DateStatus{Shown: shown, Leaped: true, NeedsConfirmation: true}
		if w := dateWarnings(membership.Status{Date: date})[0]; strings.Contains(w.Remedy, "clock confirm") != want {
			t.Errorf("the remedy in %d is %q", year, w.Remedy)
		}
	}
}
