package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"

	"granary/bench/parallel"
)

// driftSetting describes a random cluster that undergoes a long sequence of changes.
type driftSetting struct{ nodes, zones, events int }

func driftSettings() []driftSetting { return []driftSetting{{20, 5, 30}} }

// driftHeader names the columns of drift.csv. It compares four kinds of table: "kept" is derived from the
// previous table, "rebalanced" is derived likewise and then improved within a move budget, "fresh" is
// computed from the current cluster alone, and "rendezvous" also ignores history. Values are means over the
// seeds, except for the minimum and maximum of excess.
const driftHeader = "nodes,zones,event,tables,seeds,usable_pct,moved_pct,excess,excess_low,excess_high," +
	"partner_pct,partners_pct,rebuild_pct\n"

// driftAlgorithms returns the placement algorithms that drift.csv compares over a long sequence of cluster
// changes.
func driftAlgorithms() []algorithm {
	return []algorithm{
		{"kept", partitions, replicas, optimalPlacement(0)},
		{"rebalanced", partitions, replicas, rebalancedPlacement(rebalanceBudget)},
		{"fresh", partitions, replicas, optimalFromScratch},
		{"rendezvous", partitions, replicas, statelessPlacement(rendezvous)},
	}
}

// optimalFromScratch returns the optimal table for c, ignoring any previous placement.
func optimalFromScratch(c cluster, _ *placementState) (placementTable, error) {
	return optimalPlacement(0)(c, nil)
}

// rebalanceBudget is the number of replicas that a rebalance may move after each change: one per cent.
const rebalanceBudget = partitions * replicas / 100

func measureDrift(drifts []driftSetting, seeds int) ([]byte, error) {
	var b bytes.Buffer
	b.WriteString(driftHeader)
	for _, d := range drifts {
		lives := make([][]metricsSeries, seeds)
		err := parallel.PerCPU(seeds, func(i int) (err error) {
			lives[i], err = d.simulateChanges(uint64(i + 1))
			return err
		})
		if err != nil {
			return nil, err
		}
		for i, m := range driftAlgorithms() {
			for event := range d.events + 1 {
				var usable, moved, excess, partner, partners, rebuild runningStats
				for _, life := range lives {
					s := life[i][event]
					usable.add(s.usablePct())
					moved.add(s.movedPct())
					excess.add(s.dispersion.excess)
					partner.add(100 * s.dispersion.partner)
					partners.add(100 * s.dispersion.partners)
					rebuild.add(100 * s.dispersion.rebuild)
				}
				fmt.Fprintf(&b, "%d,%d,%d,%s,%d,%.2f,%.2f,%s,%.2f,%.2f,%.2f\n", d.nodes, d.zones, event,
					m.name, seeds, usable.mean(), moved.mean(), excess.formatCSV(), partner.mean(), partners.mean(),
					rebuild.mean())
			}
		}
	}
	return b.Bytes(), nil
}

// simulateChanges applies a sequence of random changes to a cluster and returns the metrics after each
// change, for every entry of driftAlgorithms.
func (d driftSetting) simulateChanges(seed uint64) ([]metricsSeries, error) {
	r := rand.New(rand.NewPCG(seed, uint64(d.nodes)))
	c := randomCluster(r, seed, d.nodes, d.zones)
	methods := driftAlgorithms()
	histories := make([]metricsSeries, len(methods))
	before := make([]*placementState, len(methods))
	for event := range d.events + 1 {
		if event > 0 {
			c = d.applyRandomChange(r, c)
		}
		for i, m := range methods {
			after, s, err := m.placeAndMeasure(before[i], c)
			if err != nil {
				return nil, fmt.Errorf("event %d: %w", event, err)
			}
			histories[i], before[i] = append(histories[i], s), after
		}
	}
	return histories, nil
}

// applyRandomChange returns c with a node added, removed or resized at random. The number of nodes stays
// roughly constant.
func (d driftSetting) applyRandomChange(r *rand.Rand, c cluster) cluster {
	i := r.IntN(len(c.nodes))
	n, kind := len(c.nodes)-d.nodes, r.IntN(3)
	switch {
	case kind == 0 && n > -d.nodes/4:
		return c.withoutNode(i)
	case kind == 1 && n < d.nodes/4:
		return c.withNode("", r.IntN(d.zones), drawCapacity(r))
	}
	return c.withCapacity(i, drawCapacity(r))
}
