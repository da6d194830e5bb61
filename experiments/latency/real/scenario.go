//go:build linux

package main

import (
	"fmt"
	"slices"
	"time"

	"granary/bench/report"
	"granary/bench/s3lat"
)

// scenario describes a cluster, its network and the measurements to run on it.
type scenario struct {
	name         string
	topology     string // preset or file
	gateway      string // name of the gateway node, if any
	system       report.System
	sysctl       map[string]string
	stress       string // label of the disturbance in the data and the table; empty if there is none
	resync       bool   // the measured node has lost its blocks
	measurements []measurement
}

// talkScenario begins the names of the scenarios that repeat the benchmark of the talk, one for each system.
const talkScenario = "talk"

// stressSeparator separates the topology name from the stress label in data.csv.
const stressSeparator = " with "

// measurement is one s3lat plan run against one node.
type measurement struct {
	node string
	plan s3lat.Plan
	// rate is the bandwidth of the link that objects must cross, or 0. If it is set, the lower bound is the
	// object size divided by rate, and only whole-request latencies are reported.
	rate int64 // bit/s
}

// measurementName returns the name that is printed for a measurement and matched by -only.
func (s scenario) measurementName(m measurement) string {
	size := s3lat.FormatSize(m.plan.Size)
	if m.plan.Idle > 0 {
		size += " after a rest"
	}
	return fmt.Sprintf("%s, %s at %s", s.name, size, m.node)
}

// TCP congestion controls used by the measurements. The simulator models Reno, and every namespace may select
// it. Cubic, the current Linux default, starts with the same window, also after an idle period. On a
// saturated link Reno recovers too slowly from queue overflows, so that scenario uses the host's default.
const (
	reno        = "reno"
	hostDefault = ""
)

// hostSysctls returns the TCP settings of an untuned Linux host, so that results do not depend on the local
// configuration. The one exception is that a window is sent as a single packet train, as in the simulator,
// instead of in trains of two segments. This makes no difference on the network, but seven hosts share the
// processors here and each train costs about 50 µs.
func hostSysctls(congestion string) map[string]string {
	settings := map[string]string{
		"net.ipv4.tcp_slow_start_after_idle": "1",
		"net.ipv4.tcp_rmem":                  "4096 131072 6291456",
		"net.ipv4.tcp_wmem":                  "4096 16384 4194304",
		"net.ipv4.tcp_min_tso_segs":          "10",
	}
	if congestion != hostDefault {
		settings["net.ipv4.tcp_congestion_control"] = congestion
	}
	return settings
}

const (
	smallSize  = 256
	mediumSize = 1 << 20
	largeSize  = 64 << 20

	linkRate = 200e6 // link bandwidth of the 200mbit topology, in bit/s
)

// allScenarios returns the scenarios of the experiment, configured from the options in r.
func allScenarios(r *experiment) []scenario {
	plan := func(size int64, count, warm int, idle time.Duration, ops ...s3lat.Operation) s3lat.Plan {
		return s3lat.Plan{Count: count, WarmUp: warm, Size: size, Idle: idle, Operations: ops}
	}
	all, moving := s3lat.BaseOperations, []s3lat.Operation{s3lat.PutObject, s3lat.GetObject}
	system := report.Current
	near := reno
	long := hostDefault
	if r.congestion != "" {
		near, long = r.congestion, r.congestion
	}
	stressed := []measurement{{node: "a1", plan: plan(smallSize, r.count, 3, 0, all...)}}
	var talk []scenario
	for _, s := range []report.System{report.Current, report.Garage, report.MinIO} {
		if _, ok := r.programs[s]; ok {
			talk = append(talk, scenario{
				name:         talkScenario + ": " + string(s),
				topology:     "3dc-100ms",
				system:       s,
				sysctl:       hostSysctls(near),
				measurements: []measurement{{node: "a1", plan: plan(smallSize, r.count, 10, 0, all...)}},
			})
		}
	}
	return slices.Concat(talk, []scenario{{
		name:     "three zones",
		topology: "3dc-100ms",
		system:   system,
		sysctl:   hostSysctls(near),
		measurements: []measurement{
			{node: "a1", plan: plan(smallSize, r.count, 10, 0, s3lat.ReplaceObject)},
			{node: "a1", plan: plan(mediumSize, r.count, 20, 0, all...)},
			{node: "a1", plan: plan(smallSize, r.idleCount, 0, r.idle, moving...)},
			{node: "a1", plan: plan(mediumSize, r.idleCount, 0, r.idle, moving...)},
		},
	}, {
		name:     "long links",
		topology: "experiments/latency/200mbit.toml",
		gateway:  "d1",
		system:   system,
		sysctl:   hostSysctls(long),
		measurements: []measurement{
			{node: "a1", rate: linkRate, plan: plan(largeSize, r.bigCount, 1, 0, s3lat.PutObject)},
			{node: "d1", rate: linkRate, plan: plan(largeSize, r.bigCount, 1, 0, s3lat.GetObject)},
		},
	}, {
		name:         "stress: loss",
		stress:       "1 % loss",
		topology:     "experiments/latency/lossy.toml",
		system:       system,
		sysctl:       hostSysctls(near),
		measurements: slices.Clone(stressed),
	}, {
		name:         "stress: resync",
		stress:       "resync",
		topology:     "3dc-100ms",
		system:       system,
		resync:       true,
		sysctl:       hostSysctls(near),
		measurements: slices.Clone(stressed),
	}, {
		name:         "stress: long links, resync",
		stress:       "resync on long links",
		gateway:      "d1",
		resync:       true,
		topology:     "experiments/latency/200mbit.toml",
		system:       system,
		sysctl:       hostSysctls(long),
		measurements: stressed,
	}})
}
