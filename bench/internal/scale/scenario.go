//go:build linux

package scale

import (
	"strings"

	"granary/bench/internal/harness"
	"granary/bench/report"
)

// Suffixes of the measurements that exist for several operations or jobs.
const (
	perSecond        = ", objects a second"
	cpuPerObject     = ", CPU µs per object"
	writtenPerObject = ", kB written per object"
	putSlowdown      = ", median PUT relative to idle"
)

// Other measurements to which a target or a figure refers.
const (
	spacePerObject = "directory, kB per object"
	totalWritten   = "PUT and DELETE" + writtenPerObject
	cpuGrowth      = "CPU per PUT, last step relative to the first"
	failedPuts     = "failed PUTs"
	failedBatches  = "failed deletion batches"
	objectsLeft    = "objects left after the deletion"
	deletionGrowth = "peak directory size during the deletion, relative to its start"
	purgedShare    = "directory after the purge, relative to its peak"
	peakMemory     = "peak memory, MB"
	idleSyncs      = "syncs of a node per hour"
	idleTraffic    = "sent by a node, MB a day"
	idleCPU        = "CPU time of a node, ms a second"
	idleWakeUps    = "wake-ups of a node per second"
	resetTime      = "time to full redundancy, s"
	resetTraffic   = "traffic of all nodes, MB"
	resetFetched   = "blocks fetched"
)

type scenario = harness.Scenario[*trial]

var (
	allSystems  = []report.System{report.Current, report.Before, report.Garage}
	bothBuilds  = allSystems[:2]
	currentOnly = allSystems[:1]

	blockJobFlags  = []string{"objects", "size", "limit"}
	lifecycleFlags = []string{"objects", "versions", "limit"}
)

// hasClients reports whether the trial's jobs keep their default speed limits, and PUTs are timed while they run.
func (t *trial) hasClients() bool { return strings.HasSuffix(t.Scenario, "-put") }

const withClientsText = " with the default speed limits, while one client per node sends PUTs of 1 KiB.\n" +
	"The latencies are those of the node that was slowed down the most."

// scenarios lists the scenarios in the order in which they start. Those that wait come first, so that the others
// can run meanwhile. The ratios to an earlier build are meant for one that kept small contents in its B-tree.
var scenarios = []scenario{{
	Name:    "idle",
	Systems: allSystems,
	Measure: (*trial).measureIdle,
	Flags:   []string{"idle", "idle-after"},
	Description: "Three zones without clients. Syncs are flushes of the device, and traffic includes IP headers.\n" +
		"Wake-ups are the voluntary context switches of all threads.",
	// The ratios are meant for version 0.3.0.
	Targets: []report.Target{report.AtMost(idleWakeUps, 0.4).Times(report.Before),
		report.AtMost(idleCPU, 0.6).Times(report.Before),
		report.AtMost(idleSyncs, 120), report.AtMost(idleTraffic, 75)},
}, {
	Name:        "idle-upload",
	Systems:     bothBuilds,
	Measure:     (*trial).measureIdleAfterUpload,
	Flags:       []string{"idle", "idle-after"},
	Description: "Three zones in the minutes after uploads of 1 MiB, while the parallel connections are still open.",
	// The ratio is meant for version 0.5.0.
	Targets: []report.Target{report.AtMost(idleTraffic, 0.8).Times(report.Before)},
}, {
	Name:        "idle-one",
	Systems:     allSystems,
	Measure:     (*trial).measureIdleSingle,
	Flags:       []string{"idle", "idle-after"},
	Description: "A single node without clients.",
	// The ratios are meant for version 0.3.0.
	Targets: []report.Target{report.AtMost(idleWakeUps, 0.25).Times(report.Before),
		report.AtMost(idleCPU, 0.45).Times(report.Before)},
}, {
	Name:    "free",
	Systems: bothBuilds,
	Measure: (*trial).measureFreeing,
	Flags:   blockJobFlags,
	Description: "Three zones free the space of deleted objects. Freeing takes the time to release their references\n" +
		"plus the time to remove their blocks from all replicas, without the waiting period before each.",
	Targets: []report.Target{report.AtLeast("freeing"+perSecond, 30).Times(report.Before)},
}, {
	Name:        "free-put",
	Systems:     currentOnly,
	Measure:     (*trial).measureFreeing,
	Flags:       blockJobFlags,
	Description: "Freeing space" + withClientsText,
	Targets: []report.Target{report.AtMost("release"+putSlowdown, 1.25),
		report.AtMost("removal"+putSlowdown, 1.25)},
}, {
	Name:    "small",
	Systems: allSystems,
	Measure: (*trial).measureSmall,
	Flags:   []string{"small", "steps", "clients", "limit", "fill-limit", "purge"},
	Description: "One node stores objects of 16 KiB, without periodic snapshots. They are deleted in the order of\n" +
		"their keys, by four clients in batches of 1,000. Other systems than the current build stop deleting at\n" +
		"the time limit, and their costs are per deleted object. With `-purge`, the current build takes a\n" +
		"snapshot before the deletion, and three after the purge.",
	Targets: []report.Target{report.AtMost(totalWritten, 0.5).Times(report.Before),
		report.AtLeast("PUT"+perSecond, 1).Times(report.Before),
		report.AtLeast("PUT"+perSecond, 1).Times(report.Garage),
		report.AtLeast("GET"+perSecond, 1).Times(report.Before),
		report.AtLeast("GET"+perSecond, 1).Times(report.Garage),
		report.AtMost(deletionGrowth, 1.1), report.AtMost(purgedShare, 0.1),
		report.AtMost(failedPuts, 0), report.AtMost(failedBatches, 0), report.AtMost(objectsLeft, 0)},
}, {
	Name:        "catch-up",
	Systems:     bothBuilds,
	Measure:     (*trial).measureCatchUp,
	Flags:       blockJobFlags,
	Description: "One of three zones returns and fetches the objects that it missed, timed from its first block.",
	Targets:     []report.Target{report.AtLeast("catch-up"+perSecond, 4).Times(report.Before)},
}, {
	Name:        "catch-up-put",
	Systems:     currentOnly,
	Measure:     (*trial).measureCatchUp,
	Flags:       blockJobFlags,
	Description: "Catching up" + withClientsText,
	Targets:     []report.Target{report.AtMost("catch-up"+putSlowdown, 1.25)},
}, {
	Name:        "lifecycle",
	Systems:     bothBuilds,
	Measure:     (*trial).measureLifecycle,
	Flags:       lifecycleFlags,
	Description: "A lifecycle rule expires noncurrent versions of 256 bytes in three zones. Each counts as an object.",
	Targets:     []report.Target{report.AtLeast("expiry"+perSecond, 3).Times(report.Before)},
}, {
	Name:        "lifecycle-put",
	Systems:     currentOnly,
	Measure:     (*trial).measureLifecycle,
	Flags:       lifecycleFlags,
	Description: "Lifecycle expiry" + withClientsText,
	Targets:     []report.Target{report.AtMost("expiry"+putSlowdown, 1.25)},
}, {
	Name:    "rebuild",
	Systems: bothBuilds,
	Measure: (*trial).measureRebuild,
	Flags:   blockJobFlags,
	Description: "One of three zones loses its block disk, and then everything but its node key. Each rebuild is\n" +
		"timed from its first block.",
}, {
	Name:    "reset",
	Systems: bothBuilds,
	Measure: (*trial).measureReset,
	Flags:   []string{"reset"},
	Description: "One of three zones, with objects of 2 MiB and a downlink of 20 Mbit/s, is reset and rejoins. One\n" +
		"block on its disk is damaged. The speed limits are the defaults.",
	// The ratios are meant for version 0.3.0.
	Targets: []report.Target{report.AtMost(resetTime, 0.1).Times(report.Before),
		report.AtMost(resetTraffic, 0.01).Times(report.Before), report.AtLeast(resetFetched, 1)},
}, {
	Name:        "millions",
	Systems:     currentOnly,
	Measure:     (*trial).measureMillions,
	Flags:       []string{"millions", "steps", "clients"},
	Description: "One node with default settings stores objects of 256 bytes, is killed, and then deletes them.",
	Targets: []report.Target{report.AtMost(cpuGrowth, 1.5), report.AtMost(peakMemory, 256),
		report.AtMost(failedPuts, 0), report.AtMost(failedBatches, 0), report.AtMost(objectsLeft, 0)},
}}
