package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"

	"granary/bench/parallel"
	"granary/core/layout"
)

// partitionSetting describes a cluster that is measured with an increasing number of partitions. The hash
// methods are more expensive to compute and are included only if hashed is set.
type partitionSetting struct {
	nodes, zones int
	hashed       bool
}

func partitionSettings() []partitionSetting {
	return []partitionSetting{{7, 3, false}, {20, 5, true}, {50, 5, true}, {100, 10, false}, {200, 10, false},
		{500, 10, false}, {1000, 10, false}}
}

// The range of partition counts, as base-2 logarithms. The hash methods are measured at every second value.
const (
	log2PartitionsMin = 6
	log2PartitionsMax = 14
)

// partitionsHeader names the columns of partitions.csv. usable is a percentage of the capacity bound, and
// model is the predicted value for the optimum.
const partitionsHeader = "nodes,zones,method,log2_partitions,partitions,seeds,usable_pct,usable_low,usable_high," +
	"model_pct\n"

// hashAlgorithms returns the hash-based placement algorithms whose imbalance might be offset by more
// partitions.
func hashAlgorithms() map[string]func(cluster, int) placementTable {
	return map[string]func(cluster, int) placementTable{
		"try 2":      maglevPerReplica,
		"rendezvous": rendezvous,
		"straw":      crushStraws,
	}
}

func measurePartitions(grains []partitionSetting, last, seeds int) ([]byte, error) {
	var b bytes.Buffer
	b.WriteString(partitionsHeader)
	for _, g := range grains {
		names := []string{"optimum"}
		if g.hashed {
			names = append(names, "try 2", "rendezvous", "straw")
		}
		for i, name := range names {
			step := 1 + min(i, 1)
			for log2 := log2PartitionsMin; log2 <= last; log2 += step {
				partitions := 1 << log2
				usable := make([]float64, seeds)
				err := parallel.PerCPU(seeds, func(i int) (err error) {
					usable[i], err = g.usablePct(uint64(i+1), name, partitions)
					return err
				})
				if err != nil {
					return nil, err
				}
				var s runningStats
				for _, u := range usable {
					s.add(u)
				}
				model := 100 * predictedUsableShare(g.nodes, partitions)
				fmt.Fprintf(&b, "%d,%d,%s,%d,%d,%d,%s,%.2f\n", g.nodes, g.zones, name, log2, partitions,
					seeds, s.formatCSV(), model)
			}
		}
	}
	return b.Bytes(), nil
}

// predictedUsableShare returns the expected share of a cluster's ideal capacity that remains usable with
// whole partitions of size s. A node wastes half a partition on average, so total capacity T holds T/s -
// nodes/2 replicas of partitions.
func predictedUsableShare(nodes, partitions int) float64 {
	return 1 / (1 + float64(nodes)/float64(2*replicas*partitions))
}

// usablePct returns the usable capacity of a random cluster with the given number of partitions, as a
// percentage of its capacity with infinitely small partitions.
func (s partitionSetting) usablePct(seed uint64, method string, partitions int) (float64, error) {
	c := randomCluster(rand.New(rand.NewPCG(seed, uint64(s.nodes))), seed, s.nodes, s.zones)
	limit, err := capacityBound(c)
	if err != nil {
		return 0, err
	}
	if place, hashed := hashAlgorithms()[method]; hashed {
		return 100 * place(c, partitions).usableCapacity(c) / limit, nil
	}
	size, err := layout.OptimalPartitionSize(layoutRoles(c), layoutParams(partitions, 0))
	return 100 * float64(size) / bytesPerGB * float64(partitions) / limit, err
}
