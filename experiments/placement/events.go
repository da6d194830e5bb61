package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"

	"granary/bench/parallel"
)

// setting generates a kind of cluster, and the changes to apply to it, from a seed.
type setting struct {
	name string
	make func(seed uint64) (cluster, []change)
}

// initial is the name of the event that makes a cluster's first table.
const initial = "initial"

func eventSettings() []setting {
	return []setting{
		{"talk", func(seed uint64) (cluster, []change) {
			c := talkCluster(seed)
			return c, talkChanges(c)
		}},
		randomSetting(10, 3), randomSetting(20, 5), randomSetting(50, 5), randomSetting(100, 10),
		randomSetting(200, 10),
	}
}

func randomSetting(nodes, zones int) setting {
	return setting{"random", func(seed uint64) (cluster, []change) {
		r := rand.New(rand.NewPCG(seed, uint64(nodes)))
		c := randomCluster(r, seed, nodes, zones)
		return c, randomChanges(r, c)
	}}
}

// history holds the samples of one method on one cluster: the initial table first, then one per change.
type history []sample

// trial is the result of one seed of a setting.
type trial struct {
	first     cluster
	changes   []change
	histories []history // by method
}

// runTrials runs all methods in a setting and returns one trial per seed.
func (s setting) runTrials(methods []method, seeds int) ([]trial, error) {
	trials := make([]trial, seeds)
	return trials, parallel.PerCPU(seeds, func(i int) error {
		t := &trials[i]
		t.first, t.changes = s.make(uint64(i + 1))
		for _, m := range methods {
			h, err := m.sampleChanges(t.first, t.changes)
			if err != nil {
				return err
			}
			t.histories = append(t.histories, h)
		}
		return nil
	})
}

// eventNames returns the name of the event of each sample in a history.
func (t trial) eventNames() []string {
	names := []string{initial}
	for _, change := range t.changes {
		names = append(names, change.name)
	}
	return names
}

// collectSamples returns the samples of one method and event, by seed.
func collectSamples(trials []trial, method, event int) []sample {
	var all []sample
	for _, t := range trials {
		all = append(all, t.histories[method][event])
	}
	return all
}

// sampleChanges measures the method's initial table, and the table after each change to the initial cluster.
func (m method) sampleChanges(first cluster, changes []change) (history, error) {
	before, s, err := m.placeAndMeasure(nil, first)
	if err != nil {
		return nil, err
	}
	h := history{s}
	for _, change := range changes {
		_, s, err := m.placeAndMeasure(before, change.after)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", change.name, err)
		}
		h = append(h, s)
	}
	return h, nil
}

// placeAndMeasure computes the table for c, given the previous state, and measures it.
func (m method) placeAndMeasure(before *state, c cluster) (*state, sample, error) {
	t, err := m.place(c, before)
	if err != nil {
		return nil, sample{}, fmt.Errorf("%s: %w", m.name, err)
	}
	after := &state{c, t}
	s, err := m.measureTable(before, after)
	return after, s, err
}

// eventsHeader names the columns of events.csv. stage is "first" or "change". Values are means over the
// seeds, except for minima and maxima. Columns ending in pct are percentages of the capacity bound, of rows
// or of replicas, or as defined by type dispersion. moved_over_gained and moved_over_least are ratios of
// sums, and are empty if replicas moved although none had to.
const eventsHeader = "setting,nodes,zones,stage,event,method,seeds,bound_tb,usable_tb,usable_pct," +
	"usable_low,usable_high,violations_pct,moved_pct,moved_low,moved_high,moved_over_gained," +
	"moved_over_least,pair_pct,excess,partner_pct,partners_pct,rebuild_pct\n"

func measureEvents(settings []setting, methods []method, seeds int) ([]byte, error) {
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
			if name == initial {
				stage = "first"
			}
			for m, method := range methods {
				fmt.Fprintf(&b, "%s,%d,%d,%s,%s,%s,%d,%s\n", setting.name, len(first.nodes),
					first.zoneCount(), stage, name, method.name, seeds, eventCSV(collectSamples(trials, m, event)))
			}
		}
	}
	return b.Bytes(), nil
}

// eventCSV returns the columns of one method and event.
func eventCSV(samples []sample) string {
	var bound, usable, usablePct, violations, moved summary
	var pair, excess, partner, partners, rebuild summary
	moves, gained, least := 0, 0, 0
	for _, s := range samples {
		bound.add(s.bound / tb)
		usable.add(s.usable / tb)
		usablePct.add(s.usablePct())
		violations.add(100 * s.violations)
		moved.add(s.movedPct())
		moves, gained, least = moves+s.moves, gained+s.gained, least+s.minMoves
		pair.add(100 * s.dispersion.pair)
		excess.add(s.dispersion.excess)
		partner.add(100 * s.dispersion.partner)
		partners.add(100 * s.dispersion.partners)
		rebuild.add(100 * s.dispersion.rebuild)
	}
	return fmt.Sprintf("%.3f,%.3f,%s,%.2f,%s,%s,%s,%.2f,%.2f,%.2f,%.2f,%.2f", bound.mean(), usable.mean(),
		usablePct.formatCSV(), violations.mean(), moved.formatCSV(), formatRatio(moves, gained),
		formatRatio(moves, least),
		pair.mean(), excess.mean(), partner.mean(), partners.mean(), rebuild.mean())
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

// summary is the mean, minimum and maximum of numbers.
type summary struct {
	n         int
	sum       float64
	low, high float64
}

func (s *summary) add(x float64) {
	if s.n == 0 {
		s.low, s.high = x, x
	}
	s.n++
	s.sum += x
	s.low, s.high = min(s.low, x), max(s.high, x)
}

func (s *summary) mean() float64 { return s.sum / float64(s.n) }

// formatCSV returns the mean, and the ends of the range.
func (s *summary) formatCSV() string { return fmt.Sprintf("%.2f,%.2f,%.2f", s.mean(), s.low, s.high) }
