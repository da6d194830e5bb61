package main

import (
	"fmt"
	"math"
	"math/bits"
	"strings"

	"gonum.org/v1/gonum/mat"
)

const secondsPerYear = 365 * 86400

// failureRates holds the assumptions of the durability model. Times are in years.
type failureRates struct {
	objectBytes  float64
	disk, zone   float64 // losses of one disk and of one zone per year
	replacement  float64 // time until a new disk is installed
	repairRate   float64 // bytes per second that each zone sends during a rebuild
	unreadableAt float64 // unrecoverable read errors per byte
}

// assumedRates returns the rates for uplinks of the given speed, half of which a rebuild gets.
func assumedRates(mbit float64) failureRates {
	return failureRates{
		objectBytes:  8e12,
		disk:         0.03,
		zone:         0.005,
		replacement:  7.0 / 365,
		repairRate:   mbit * 1e6 / 8 / 2,
		unreadableAt: 8e-15,
	}
}

// scheme is a way to store data on equal nodes, with at most one fragment of a block in each zone. Full copies have
// one data fragment.
type scheme struct {
	name                       string
	zones, perZone, data, size int
}

var schemes = []scheme{
	{"3 copies", 3, 1, 1, 3}, {"2 copies", 3, 1, 1, 2}, {"2+1", 3, 1, 2, 3}, {"2+1 (6 nodes)", 3, 2, 2, 3},
	{"3+1", 4, 1, 3, 4}, {"2+2", 4, 1, 2, 4}, {"3+2", 5, 1, 3, 5}, {"4+2", 6, 1, 4, 6},
}

// nodeSet is a bit set of nodes. The nodes of a zone have consecutive numbers.
type nodeSet uint

func (s nodeSet) count() int { return bits.OnesCount(uint(s)) }

func (s scheme) nodes() int { return s.zones * s.perZone }

func (s scheme) zoneNodes(zone int) nodeSet { return (1<<s.perZone - 1) << (zone * s.perZone) }

// zonesOf returns the number of zones that have a node in set.
func (s scheme) zonesOf(set nodeSet) (n int) {
	for zone := range s.zones {
		n += min(1, (set & s.zoneNodes(zone)).count())
	}
	return n
}

// exposure returns the share of the partitions that have no fragment to spare without the failed nodes, and whether
// any partition has lost data. Every valid replica set is assumed to hold the same amount.
func (s scheme) exposure(failed nodeSet) (share float64, lost bool) {
	sets, exposed := 0, 0
	for set := range nodeSet(1) << s.nodes() {
		if set.count() != s.size || s.zonesOf(set) != s.size {
			continue
		}
		sets++
		switch left := (set &^ failed).count(); {
		case left < s.data:
			return 0, true
		case left == s.data:
			exposed++
		}
	}
	return float64(exposed) / float64(sets), false
}

// rebuildYears returns the time to rebuild one of the failed nodes. Concurrent rebuilds share the uplinks of the
// other zones that still have a node.
func (s scheme) rebuildYears(r failureRates, node int, failed nodeSet) float64 {
	senders := s.zonesOf(^failed &^ s.zoneNodes(node/s.perZone))
	transferred := r.objectBytes * float64(s.size) / float64(s.nodes()) * float64(failed.count())
	return transferred / (float64(senders) * r.repairRate) / secondsPerYear
}

// annualLoss returns the probability of losing data within a year. The states of the Markov chain are the sets of
// failed nodes that lose no data. Solving its generator matrix gives the mean time to absorption from each. A
// transition that leaves data with no fragment to spare also absorbs if that data has an unreadable sector.
func (s scheme) annualLoss(r failureRates) (float64, error) {
	var states []nodeSet
	index := map[nodeSet]int{}
	for failed := range nodeSet(1) << s.nodes() {
		if _, lost := s.exposure(failed); !lost {
			index[failed], states = len(states), append(states, failed)
		}
	}
	generator, ones := mat.NewDense(len(states), len(states), nil), mat.NewVecDense(len(states), nil)
	for i, from := range states {
		ones.SetVec(i, 1)
		before, _ := s.exposure(from)
		addTransition := func(to nodeSet, rate float64) {
			generator.Set(i, i, generator.At(i, i)+rate)
			if after, lost := s.exposure(to); !lost {
				readable := math.Exp(-r.unreadableAt * r.objectBytes * max(0, after-before))
				generator.Set(i, index[to], generator.At(i, index[to])-rate*readable)
			}
		}
		for node := range s.nodes() {
			if bit := nodeSet(1) << node; from&bit == 0 {
				addTransition(from|bit, r.disk)
			} else {
				addTransition(from&^bit, 1/(r.replacement+s.rebuildYears(r, node, from)))
			}
		}
		for zone := range s.zones {
			addTransition(from|s.zoneNodes(zone), r.zone)
		}
	}
	var years mat.VecDense
	if err := years.SolveVec(generator, ones); err != nil {
		return 0, fmt.Errorf("%s: %w", s.name, err)
	}
	return -math.Expm1(-1 / years.AtVec(0)), nil
}

// durabilityCSV returns, for each scheme and uplink, the annual probability of a major loss and of losing any block.
func durabilityCSV() (string, error) {
	var b strings.Builder
	b.WriteString("scheme,zones,mbit,disk,rebuild_days,major_loss,any_loss,major_nines,any_nines\n")
	for _, s := range schemes {
		for _, mbit := range []float64{20, 100} {
			r := assumedRates(mbit)
			anyLoss, err := s.annualLoss(r)
			if err != nil {
				return "", err
			}
			r.unreadableAt = 0
			majorLoss, err := s.annualLoss(r)
			if err != nil {
				return "", err
			}
			fmt.Fprintf(&b, "%s,%d,%g,%.2f,%.0f,%.1e,%.1e,%.1f,%.1f\n", s.name, s.zones, mbit,
				float64(s.size)/float64(s.data), 365*s.rebuildYears(r, 0, 1), majorLoss, anyLoss,
				-math.Log10(majorLoss), -math.Log10(anyLoss))
		}
	}
	return b.String(), nil
}
