package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"

	"granary/bench/parallel"
)

// scenario generates a cluster, and the changes to apply to it, from a seed.
type scenario struct {
	name string
	make func(seed uint64) (cluster, []clusterChange)
}

// initialEvent labels a cluster's first placement table, before any change, in events.csv.
const initialEvent = "initial"

func eventScenarios() []scenario {
	return []scenario{
		{"talk", func(seed uint64) (cluster, []clusterChange) {
			c := exampleCluster(seed)
			return c, exampleChanges(c)
		}},
		randomScenario(10, 3), randomScenario(20, 5), randomScenario(50, 5), randomScenario(100, 10),
		randomScenario(200, 10),
	}
}

func randomScenario(nodes, zones int) scenario {
	return scenario{"random", func(seed uint64) (cluster, []clusterChange) {
		r := rand.New(rand.NewPCG(seed, uint64(nodes)))
		c := randomCluster(r, seed, nodes, zones)
		return c, randomChanges(r, c)
	}}
}

// metricsSeries holds the metrics of one algorithm on one cluster: those of the initial table first, then one
// entry per change.
type metricsSeries []tableMetrics

// trial holds the cluster and changes generated from one seed, and the metrics of every algorithm on them.
type trial struct {
	first     cluster
	changes   []clusterChange
	histories []metricsSeries // by method
}

// runTrials runs all placement algorithms on the scenario and returns one trial per seed.
func (s scenario) runTrials(methods []algorithm, seeds int) ([]trial, error) {
	trials := make([]trial, seeds)
	return trials, parallel.PerCPU(seeds, func(i int) error {
		t := &trials[i]
		t.first, t.changes = s.make(uint64(i + 1))
		for _, m := range methods {
			h, err := m.measureChanges(t.first, t.changes)
			if err != nil {
				return err
			}
			t.histories = append(t.histories, h)
		}
		return nil
	})
}

// eventNames returns "initial" followed by the names of the trial's changes, in the order of a metricsSeries.
func (t trial) eventNames() []string {
	names := []string{initialEvent}
	for _, change := range t.changes {
		names = append(names, change.name)
	}
	return names
}

// collectMetrics returns the metrics of one algorithm after one event, with one entry per seed.
func collectMetrics(trials []trial, method, event int) []tableMetrics {
	var all []tableMetrics
	for _, t := range trials {
		all = append(all, t.histories[method][event])
	}
	return all
}

// measureChanges measures the algorithm's initial placement table, and the table after each change to the
// initial cluster.
func (a algorithm) measureChanges(first cluster, changes []clusterChange) (metricsSeries, error) {
	before, s, err := a.placeAndMeasure(nil, first)
	if err != nil {
		return nil, err
	}
	h := metricsSeries{s}
	for _, change := range changes {
		_, s, err := a.placeAndMeasure(before, change.after)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", change.name, err)
		}
		h = append(h, s)
	}
	return h, nil
}

// placeAndMeasure computes the table for c, given the previous state, and measures it.
func (a algorithm) placeAndMeasure(before *placementState, c cluster) (*placementState, tableMetrics, error) {
	t, err := a.place(c, before)
	if err != nil {
		return nil, tableMetrics{}, fmt.Errorf("%s: %w", a.name, err)
	}
	after := &placementState{c, t}
	s, err := a.measureTable(before, after)
	return after, s, err
}

// eventsHeader names the columns of events.csv. stage is "first" or "change". Values are means over the
// seeds, except for minima and maxima. Columns ending in pct are percentages of the capacity bound, of rows
// or of replicas, or as defined by type dispersion. moved_over_gained and moved_over_least are ratios of
// sums, and are empty if replicas moved although none had to.
const eventsHeader = "setting,nodes,zones,stage,event,method,seeds,bound_tb,usable_tb,usable_pct," +
	"usable_low,usable_high,violations_pct,moved_pct,moved_low,moved_high,moved_over_gained," +
	"moved_over_least,pair_pct,excess,partner_pct,partners_pct,rebuild_pct\n"

func measureEvents(settings []scenario, methods []algorithm, seeds int) ([]byte, error) {
	var b bytes.Buffer
	b.WriteString(eventsHeader)
	for _, setting := range settings {
		trials, err := setting.runTrials(methods, seeds)
		if err != nil {
			return nil, err
		}
		first := trials[0].first
		for event, name := range trials[0].eventNames() {
			stage := "change"
			if name == initialEvent {
				stage = "first"
			}
			for m, method := range methods {
				fmt.Fprintf(&b, "%s,%d,%d,%s,%s,%s,%d,%s\n", setting.name, len(first.nodes),
					first.zoneCount(), stage, name, method.name, seeds, eventCSV(collectMetrics(trials, m, event)))
			}
		}
	}
	return b.Bytes(), nil
}

// eventCSV formats the metrics of one algorithm and event, aggregated over the seeds, as fields of
// events.csv.
func eventCSV(samples []tableMetrics) string {
	var bound, usable, usablePct, violations, moved runningStats
	var pair, excess, partner, partners, rebuild runningStats
	moves := 0
	gained := 0
	least := 0
	for _, s := range samples {
		bound.add(s.bound / tb)
		usable.add(s.usable / tb)
		usablePct.add(s.usablePct())
		violations.add(100 * s.violations)
		moved.add(s.movedPct())
		moves = moves + s.moves
		gained = gained + s.gained
		least = least + s.minMoves
		pair.add(100 * s.dispersion.pair)
		excess.add(s.dispersion.excess)
		partner.add(100 * s.dispersion.partner)
		partners.add(100 * s.dispersion.partners)
		rebuild.add(100 * s.dispersion.rebuild)
	}
	return fmt.Sprintf("%.3f,%.3f,%s,%.2f,%s,%s,%s,%.2f,%.2f,%.2f,%.2f,%.2f", bound.mean(), usable.mean(),
		usablePct.formatCSV(), violations.mean(), moved.formatCSV(), formatRatio(moves, gained),
		formatRatio(moves, least), pair.mean(), excess.mean(), partner.mean(), partners.mean(), rebuild.mean())
}

func formatRatio(moves, needed int) string {
	switch {
	case moves == needed:
		return "1.00"
	case needed == 0:
		return ""
	}
	return fmt.Sprintf("%.2f", float64(moves)/float64(needed))
}

// runningStats is the mean, minimum and maximum of numbers.
type runningStats struct {
	n         int
	sum       float64
	low, high float64
}

func (s *runningStats) add(x float64) {
	if s.n == 0 {
		s.low, s.high = x, x
	}
	s.n++
	s.sum += x
	s.low, s.high = min(s.low, x), max(s.high, x)
}

func (s *runningStats) mean() float64 { return s.sum / float64(s.n) }

// formatCSV returns the mean, minimum and maximum as CSV fields.
func (s *runningStats) formatCSV() string {
	return fmt.Sprintf("%.2f,%.2f,%.2f", s.mean(), s.low, s.high)
}
