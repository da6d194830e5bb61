package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// study is one part of the experiment, which produces one data file.
type study struct {
	file string
	run  func(seeds int) ([]byte, error)
}

func allStudies() []study {
	return []study{
		{"events.csv", func(seeds int) ([]byte, error) {
			return measureEvents(eventScenarios(), allAlgorithms(), seeds)
		}},
		{"frontier.csv", func(seeds int) ([]byte, error) {
			return measureToleranceTradeoff(tradeoffScenarios(), seeds)
		}},
		{"partitions.csv", func(seeds int) ([]byte, error) {
			return measurePartitions(partitionSettings(), log2PartitionsMax, seeds)
		}},
		{"drift.csv", func(seeds int) ([]byte, error) { return measureDrift(driftSettings(), seeds) }},
	}
}

// defaultSeeds is the number of seeds in the committed data. A seed selects a random cluster, or a salt for
// the example cluster.
const defaultSeeds = 20

func main() {
	out := flag.String("out", "experiments/placement", "output `directory`")
	seeds := flag.Int("seeds", defaultSeeds, "random clusters of each kind, at least 1")
	flag.Parse()
	if err := writeResults(*out, *seeds); err != nil {
		fmt.Fprintln(os.Stderr, "placement:", err)
		os.Exit(1)
	}
}

func writeResults(folder string, seeds int) error {
	if seeds < 1 {
		return fmt.Errorf("%d seeds: want at least 1", seeds)
	}
	for _, s := range allStudies() {
		start := time.Now()
		data, err := s.run(seeds)
		if err != nil {
			return fmt.Errorf("%s: %w", s.file, err)
		}
		name := filepath.Join(folder, s.file)
		if err := os.WriteFile(name, data, 0o644); err != nil {
			return err
		}
		fmt.Printf("%s: %d seeds in %.1f s\n", name, seeds, time.Since(start).Seconds())
	}
	return nil
}
