package main

import (
	"bytes"
	"fmt"
)

// tradeoffScenarios returns the clusters on which the trade-off between usable capacity and data movement is
// measured.
func tradeoffScenarios() []scenario { return []scenario{randomScenario(20, 5), randomScenario(50, 5)} }

// tradeoffTolerances returns the fractions of capacity that the layout may sacrifice, in ten-thousandths.
func tradeoffTolerances() []int { return []int{0, 25, 50, 100, 150, 200, 300, 500} }

// frontierHeader names the columns of frontier.csv: means over the seeds, in per cent of the bound and of the
// replicas.
const frontierHeader = "nodes,zones,event,tolerance_pct,seeds,usable_pct,moved_pct\n"

func measureToleranceTradeoff(settings []scenario, seeds int) ([]byte, error) {
	var b bytes.Buffer
	b.WriteString(frontierHeader)
	var methods []algorithm
	for _, tolerance := range tradeoffTolerances() {
		methods = append(methods, algorithm{"optimum", partitions, replicas, optimalPlacement(tolerance)})
	}
	for _, setting := range settings {
		trials, err := setting.runTrials(methods, seeds)
		if err != nil {
			return nil, err
		}
		first := trials[0].first
		for event, name := range trials[0].eventNames() {
			if name == initialEvent {
				continue
			}
			for m, tolerance := range tradeoffTolerances() {
				var usable, moved runningStats
				for _, s := range collectMetrics(trials, m, event) {
					usable.add(s.usablePct())
					moved.add(s.movedPct())
				}
				fmt.Fprintf(&b, "%d,%d,%s,%.2f,%d,%.2f,%.2f\n", len(first.nodes), first.zoneCount(), name,
					float64(tolerance)/100, seeds, usable.mean(), moved.mean())
			}
		}
	}
	return b.Bytes(), nil
}
