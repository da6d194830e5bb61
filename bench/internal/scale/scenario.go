//go:build linux

package scale

import "context"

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
)

// scenario is a workload with its targets.
type scenario struct {
	name        string
	description string   // Markdown for the results page
	flags       []string // the flags that affect the results
	systems     []system
	measure     func(*trial, context.Context) error
	withClients bool // jobs keep their default speed limits, and PUTs are timed while they run
	targets     []target
}

// target is a bound on the last value of a measurement of the current build.
type target struct {
	measurement string
	relation    relation
	bound       float64
	relativeTo  system // the bound applies to the ratio to this system; empty for the value itself
}

type relation string

const (
	atLeast relation = "at least"
	atMost  relation = "at most"
)

var (
	allSystems  = []system{current, before, garage}
	bothBuilds  = []system{current, before}
	currentOnly = []system{current}

	blockJobFlags  = []string{"objects", "size", "limit"}
	lifecycleFlags = []string{"objects", "versions", "limit"}
)

const withClientsText = " with the default speed limits, while one client per node sends PUTs of 1 KiB.\n" +
	"The latencies are those of the node that was slowed down the most."

// scenarios lists the scenarios in the order in which they start. Those that wait come first, so that the others
// can run meanwhile. The ratios to an earlier build are meant for one that kept small contents in its B-tree.
var scenarios = []scenario{{
	name: "idle", systems: allSystems, measure: (*trial).measureIdle, flags: []string{"idle", "idle-after"},
	description: "Three zones without clients. Syncs are the flushes of the device, and traffic includes IP headers.",
	targets:     []target{{idleSyncs, atMost, 0.125, before}, {idleTraffic, atMost, 0.6, before}},
}, {
	name: "free", systems: bothBuilds, measure: (*trial).measureFreeing, flags: blockJobFlags,
	description: "Three zones free the space of deleted objects. Freeing takes the time to release their references\n" +
		"plus the time to remove their blocks from all replicas, without the waiting period before each.",
	targets: []target{{"freeing" + perSecond, atLeast, 30, before}},
}, {
	name: "free-put", systems: currentOnly, measure: (*trial).measureFreeing, flags: blockJobFlags,
	description: "Freeing space" + withClientsText, withClients: true,
	targets: []target{{"release" + putSlowdown, atMost, 1.25, ""}, {"removal" + putSlowdown, atMost, 1.25, ""}},
}, {
	name: "small", systems: allSystems, measure: (*trial).measureSmall,
	flags: []string{"small", "steps", "clients", "limit", "fill-limit", "purge"},
	description: "One node stores objects of 16 KiB, without periodic snapshots. They are deleted in the order of\n" +
		"their keys, by four clients in batches of 1,000. Other systems than the current build stop deleting at\n" +
		"the time limit, and their costs are per deleted object. With `-purge`, the current build takes a\n" +
		"snapshot before the deletion, and three after the purge.",
	targets: []target{{totalWritten, atMost, 0.5, before},
		{"PUT" + perSecond, atLeast, 1, before}, {"PUT" + perSecond, atLeast, 1, garage},
		{"GET" + perSecond, atLeast, 1, before}, {"GET" + perSecond, atLeast, 1, garage},
		{deletionGrowth, atMost, 1.1, ""}, {purgedShare, atMost, 0.1, ""},
		{failedPuts, atMost, 0, ""}, {failedBatches, atMost, 0, ""}, {objectsLeft, atMost, 0, ""}},
}, {
	name: "catch-up", systems: bothBuilds, measure: (*trial).measureCatchUp, flags: blockJobFlags,
	description: "One of three zones returns and fetches the objects that it missed, timed from its first block.",
	targets:     []target{{"catch-up" + perSecond, atLeast, 4, before}},
}, {
	name: "catch-up-put", systems: currentOnly, measure: (*trial).measureCatchUp, flags: blockJobFlags,
	description: "Catching up" + withClientsText, withClients: true,
	targets: []target{{"catch-up" + putSlowdown, atMost, 1.25, ""}},
}, {
	name: "lifecycle", systems: bothBuilds, measure: (*trial).measureLifecycle, flags: lifecycleFlags,
	description: "A lifecycle rule expires noncurrent versions of 256 bytes in three zones. Each counts as an object.",
	targets:     []target{{"expiry" + perSecond, atLeast, 3, before}},
}, {
	name: "lifecycle-put", systems: currentOnly, measure: (*trial).measureLifecycle, flags: lifecycleFlags,
	description: "Lifecycle expiry" + withClientsText, withClients: true,
	targets: []target{{"expiry" + putSlowdown, atMost, 1.25, ""}},
}, {
	name: "rebuild", systems: bothBuilds, measure: (*trial).measureRebuild, flags: blockJobFlags,
	description: "One of three zones loses its block disk, and then everything but its node key. Each rebuild is\n" +
		"timed from its first block.",
}, {
	name: "millions", systems: currentOnly, measure: (*trial).measureMillions,
	flags:       []string{"millions", "steps", "clients"},
	description: "One node with default settings stores objects of 256 bytes, is killed, and then deletes them.",
	targets: []target{{cpuGrowth, atMost, 1.5, ""}, {peakMemory, atMost, 256, ""},
		{failedPuts, atMost, 0, ""}, {failedBatches, atMost, 0, ""}, {objectsLeft, atMost, 0, ""}},
}}

func scenarioNames() (names []string) {
	for _, s := range scenarios {
		names = append(names, s.name)
	}
	return names
}
