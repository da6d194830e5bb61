package main

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"granary/bench/report"
)

// contentionRuns returns the runs for data.csv, grouped by system and number of clients. In the first group
// of a system, each zone has one client with its own lock. In the others, all clients contend for one lock,
// and the runs of a group differ in the zone of the first client.
func (p params) contentionRuns() (cells [][]*run) {
	for _, system := range []string{granary, raftTry, raftQueue} {
		like := runConfig{system: system, seed: p.seed, failedZone: noFailure, warmUp: p.warmUp, window: p.window}
		own := like
		own.clients = zoneCount
		cells = append(cells, []*run{{runConfig: own}})
		for _, clients := range p.clients {
			var cell []*run
			for first := range zoneCount {
				one := like
				one.seed = p.seed + uint64(first)
				one.clients = clients
				one.shared = true
				one.firstZone = first
				cell = append(cell, &run{runConfig: one})
			}
			cells = append(cells, cell)
		}
	}
	return cells
}

// contentionCSV returns the contents of data.csv. Each group of runs has one line per zone and one for all
// zones.
func contentionCSV(cells [][]*run) []byte {
	var text bytes.Buffer
	text.WriteString("system,locks,clients,site,per_s,mean_ms,most_ms,attempts,unsure\n")
	for _, cell := range cells {
		for at := -1; at < zoneCount; at++ {
			s := summarizeRuns(cell, at)
			fmt.Fprintf(&text, "%s,%s,%d,%s,%.2f,%.1f,%.1f", cell[0].system, cell[0].sharingLabel(), cell[0].clients,
				zoneName(at), s.rate, report.Millis(s.mean), report.Millis(s.max))
			if at < 0 {
				fmt.Fprintf(&text, ",%.2f,%d\n", s.attempts, s.ambiguous)
			} else {
				text.WriteString(",,\n")
			}
		}
	}
	return text.Bytes()
}

func (c runConfig) sharingLabel() string {
	if c.shared {
		return "one"
	}
	return "own"
}

// zoneName returns the name of a zone of the topology, or "all" for -1.
func zoneName(zone int) string {
	if zone < 0 {
		return "all"
	}
	return string(rune('a' + zone))
}

// lockStats aggregates the lock acquisitions of a group of runs, for one zone or for all zones.
type lockStats struct {
	rate      float64       // acquisitions per second, over the runs with clients in the zone
	mean, max time.Duration // latency of acquiring a lock
	attempts  float64       // mean attempts per acquisition
	ambiguous int
}

func summarizeRuns(cell []*run, at int) (s lockStats) {
	taken := 0
	attempts := 0
	seconds := 0.0
	for _, r := range cell {
		hasClients := false
		for i := range r.clients {
			hasClients = hasClients || at < 0 || r.zoneOf(i) == at
		}
		if hasClients {
			seconds += r.window.Seconds()
		}
		s.ambiguous += r.ambiguous
		for _, t := range r.acquisitions {
			if t.at < r.window && (at < 0 || t.zone == at) {
				taken++
				attempts += t.attempts
				s.mean += t.latency
				s.max = max(s.max, t.latency)
			}
		}
	}
	s.rate = float64(taken) / seconds
	s.mean /= time.Duration(max(taken, 1))
	s.attempts = float64(attempts) / float64(max(taken, 1))
	return s
}

// recoveryTime is the period after a failure that is excluded from the post-failure latency.
const recoveryTime = 5 * time.Second

// failureRuns returns the runs for outages.csv. Either the first zone, which has the Raft leader, or the last
// zone fails. Each surviving zone has one client.
func (p params) failureRuns() (cells [][]*run) {
	for _, system := range []string{granary, raftTry} {
		for _, lost := range []int{0, zoneCount - 1} {
			for _, shared := range []bool{false, true} {
				var cell []*run
				for i := range p.seeds {
					cell = append(cell, &run{runConfig: runConfig{
						system:     system,
						seed:       p.seed + uint64(i),
						clients:    zoneCount - 1,
						shared:     shared,
						failedZone: lost,
						warmUp:     p.warmUp,
						window:     p.window,
					}})
				}
				cells = append(cells, cell)
			}
		}
	}
	return cells
}

// outagesCSV returns the contents of outages.csv: one line per system, failed zone and kind of lock.
func outagesCSV(cells [][]*run) []byte {
	var text bytes.Buffer
	text.WriteString("system,lost,locks,runs,gap_calm_ms,gap_mean_ms,gap_min_ms,gap_max_ms," +
		"before_ms,after_ms,unsure\n")
	for _, cell := range cells {
		var calm, gaps, before, after []time.Duration
		unsure := 0
		for _, r := range cell {
			calm = append(calm, r.longestGap(0, r.window))
			gaps = append(gaps, r.longestGap(r.window, 2*r.window))
			unsure += r.ambiguous
			for _, t := range r.acquisitions {
				if t.at < r.window {
					before = append(before, t.latency)
				} else if t.at-t.latency > r.window+recoveryTime {
					after = append(after, t.latency)
				}
			}
		}
		fmt.Fprintf(&text, "%s,%s,%s,%d,%.1f,%.1f,%.1f,%.1f,%.1f,%.1f,%d\n", cell[0].system,
			zoneName(cell[0].failedZone), cell[0].sharingLabel(), len(cell), report.Millis(mean(calm)),
			report.Millis(mean(gaps)), report.Millis(slices.Min(gaps)), report.Millis(slices.Max(gaps)),
			report.Millis(mean(before)), report.Millis(mean(after)), unsure)
	}
	return text.Bytes()
}

// longestGap returns the longest interval between consecutive acquisitions, among the intervals that end
// between from and to.
func (r *run) longestGap(from, to time.Duration) (longest time.Duration) {
	last := time.Duration(0)
	for _, t := range r.acquisitions { // in chronological order
		if t.at >= from && t.at < to {
			longest = max(longest, t.at-last)
		}
		last = t.at
	}
	return longest
}

func mean(all []time.Duration) (sum time.Duration) {
	for _, d := range all {
		sum += d
	}
	return sum / time.Duration(max(len(all), 1))
}
