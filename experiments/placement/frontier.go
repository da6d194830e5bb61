package main

import (
	"bytes"
	"fmt"
)

// frontierSettings returns the settings for measuring the trade-off between usable capacity and data
// movement.
func frontierSettings() []setting { return []setting{randomSetting(20, 5), randomSetting(50, 5)} }

// frontierTolerances returns the fractions of capacity that the layout may sacrifice, in ten-thousandths.
func frontierTolerances() []int { return []int{0, 25, 50, 100, 150, 200, 300, 500} }

// frontierHeader names the columns of frontier.csv: means over the seeds, in per cent of the bound and of the
// replicas.
const frontierHeader = "nodes,zones,event,tolerance_pct,seeds,usable_pct,moved_pct\n"

func measureFrontier(settings []setting, seeds int) ([]byte, error) {
	var b bytes.Buffer
	b.WriteString(frontierHeader)
	var methods []method
	for _, tolerance := range frontierTolerances() {
		methods = append(methods, method{"optimum", partitions, replicas, optimumMethod(tolerance)})
	}
	for _, setting := range settings {
		trials, err := setting.runTrials(methods, seeds)
		if err != nil {
			return nil, err
		}
		first := trials[0].first
		for event, name := range trials[0].eventNames() {
			if name == initial {
				continue
			}
			for m, tolerance := range frontierTolerances() {
				var usable, moved summary
				for _, s := range collectSamples(trials, m, event) {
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
