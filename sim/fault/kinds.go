package fault

import "slices"

// Kind identifies a type of fault. Its value is the name used in plans.
type Kind string

// Fault kinds. Kinds describes each of them.
const (
	Crash        Kind = "crash"
	Kill         Kind = "kill"
	Pause        Kind = "pause"
	ZoneLoss     Kind = "zone-loss"
	Restarts     Kind = "restarts"
	TornWrite    Kind = "torn-write"
	SyncFailure  Kind = "sync-failure"
	StoreFailure Kind = "store-failure"

	Isolate    Kind = "isolate"
	Partition  Kind = "partition"
	OneWay     Kind = "one-way"
	Flap       Kind = "flap"
	Latency    Kind = "latency"
	PacketLoss Kind = "loss"
	NATTimeout Kind = "nat-timeout"
	Renumber   Kind = "renumber"

	ClockSkew  Kind = "clock"
	ClockJumps Kind = "clock-jumps"

	SlowDisk         Kind = "slow-disk"
	DeadDisk         Kind = "dead-disk"
	FullDisk         Kind = "full-disk"
	BitRot           Kind = "rot"
	BadSector        Kind = "bad-sector"
	MisdirectedWrite Kind = "misdirected-write"
	LostBlocks       Kind = "lost-blocks"
	RowRot           Kind = "row-rot"
	LostStore        Kind = "lost-store"
	Rollback         Kind = "set-back"

	LayoutChange Kind = "layout-change"
)

// targetKind is the type of entity that a fault affects.
type targetKind uint8

const (
	node targetKind = iota
	zone
	natZone      // a zone behind NAT
	zonePair     // a directed path between two zones
	wholeCluster // On is "*"
)

// amountUnit is the unit of Event.Amount for a fault kind.
type amountUnit uint8

const (
	none amountUnit = iota
	duration
	number
)

// KindInfo describes a fault kind.
type KindInfo struct {
	Kind        Kind
	Description string // {} stands for the amount
	// Destructive is set if the fault destroys data and may therefore affect only victims.
	Destructive bool
	// CutsPower is set if the fault includes a power cut.
	CutsPower bool
	// NeedsExtension is set if the effect of the fault is defined by the system under test; see Extension.
	NeedsExtension bool

	target    targetKind
	amount    amountUnit
	amountMax int64 // largest amount that is drawn; in nanoseconds for durations
}

var kinds = []KindInfo{
	{Kind: Crash, Description: "a machine loses power, and boots again when the fault ends", CutsPower: true},
	{
		Kind: Kill,
		Description: "a node is killed with SIGKILL while its machine stays up, and restarts when the " +
			"fault ends",
	},
	{Kind: Pause, Description: "a node is suspended as by SIGSTOP; its connections stay open"},
	{Kind: ZoneLoss, Description: "all machines of a zone lose power", target: zone, CutsPower: true},
	{
		Kind:        Restarts,
		Description: "all nodes are restarted, one after another, in the {}th random order",
		target:      wholeCluster,
		amount:      number,
		amountMax:   1 << 20,
	},
	{Kind: TornWrite, Description: "power cut in the middle of the machine's next write of a block", CutsPower: true},
	{
		Kind:        SyncFailure,
		Description: "the {}th upcoming block sync fails; the node restarts when the fault ends",
		amount:      number,
		amountMax:   4,
	},
	{Kind: StoreFailure, Description: "syncs of the metadata store fail, which stops the node until the fault ends"},

	{Kind: Isolate, Description: "all packets to and from a machine are dropped"},
	{Kind: Partition, Description: "a zone is partitioned from the others", target: zone},
	{Kind: OneWay, Description: "packets from one zone to another are lost", target: zonePair},
	{
		Kind:        Flap,
		Description: "a zone is alternately partitioned and reconnected every {}",
		target:      zone,
		amount:      duration,
		amountMax:   4e9,
	},
	{
		Kind:        Latency,
		Description: "latency from one zone to another increases by {}",
		target:      zonePair,
		amount:      duration,
		amountMax:   500e6,
	},
	{
		Kind:        PacketLoss,
		Description: "{} in a million packets from one zone to another are lost",
		target:      zonePair,
		amount:      number,
		amountMax:   50_000,
	},
	{
		Kind:        NATTimeout,
		Description: "a zone's NAT forgets connections that are idle for {}",
		target:      natZone,
		amount:      duration,
		amountMax:   3e9,
	},
	{
		Kind:        Renumber,
		Description: "a zone's NAT gets a new public address, which breaks its connections",
		target:      natZone,
	},

	{
		Kind:        ClockSkew,
		Description: "a wall clock jumps by {}, and jumps back when the fault ends",
		amount:      duration,
		amountMax:   60e9,
	},
	{
		Kind:        ClockJumps,
		Description: "a wall clock jumps every second, up to {} ahead or back",
		amount:      duration,
		amountMax:   60e9,
	},

	{Kind: SlowDisk, Description: "a machine's disk is {} times slower", amount: number, amountMax: 100},
	{
		Kind: DeadDisk,
		Description: "all I/O on a machine's disk fails; when the fault ends the disk recovers and " +
			"the node restarts",
	},
	{
		Kind:        FullDisk,
		Description: "a machine's disk has only {} free pages of 4 KiB",
		amount:      number,
		amountMax:   64,
	},
	{
		Kind:        BitRot,
		Description: "a bit flips in {} files of a machine's disk",
		amount:      number,
		amountMax:   20,
		Destructive: true,
	},
	{
		Kind:        BadSector,
		Description: "{} files of a machine's disk cannot be read",
		amount:      number,
		amountMax:   20,
		Destructive: true,
	},
	{
		Kind:        MisdirectedWrite,
		Description: "each of the next {} writes puts one page into the wrong file",
		amount:      number,
		amountMax:   3,
		Destructive: true,
	},
	{Kind: LostBlocks, Description: "a machine loses its blocks, and its node is restarted", Destructive: true},
	{
		Kind:           RowRot,
		Description:    "a bit flips in {} rows of a machine's store; from the sixth row on, in the key",
		amount:         number,
		amountMax:      ValueFlipsMax + 3,
		Destructive:    true,
		NeedsExtension: true,
	},
	{
		Kind: LostStore,
		Description: "a machine loses its metadata and blocks, and rejoins when the fault ends; " +
			"skipped while another machine is recovering a lost store",
		Destructive: true,
	},
	{
		Kind: Rollback,
		Description: "a machine is restored from an image taken when the fault began, once all " +
			"peers have persisted a later state of it; postponed while another machine is recovering a lost store",
		Destructive: true,
		CutsPower:   true,
	},

	{
		Kind: LayoutChange,
		Description: "an operator stages a capacity of {} GiB for a node (0 drains it), and " +
			"applies the staged layout when the fault ends",
		amount:         number,
		amountMax:      4096,
		NeedsExtension: true,
	},
}

// Kinds returns the descriptions of all fault kinds, in report order.
func Kinds() []KindInfo { return slices.Clone(kinds) }

// Destructive reports whether faults of this kind destroy data.
func (k Kind) Destructive() bool {
	f, _ := k.lookupInfo()
	return f.Destructive
}

// CutsPower reports whether faults of this kind include a power cut.
func (k Kind) CutsPower() bool {
	f, _ := k.lookupInfo()
	return f.CutsPower
}

// lookupInfo returns the description of a fault kind, and false if the kind is unknown.
func (k Kind) lookupInfo() (KindInfo, bool) {
	for _, list := range [][]KindInfo{kinds, sleeps, {congestion, readErrors}, hangs, operatorSteps} {
		if i := slices.IndexFunc(list, func(f KindInfo) bool { return f.Kind == k }); i >= 0 {
			return list[i], true
		}
	}
	return KindInfo{}, false
}

// ValueFlipsMax is the number of bit flips of a RowRot fault that affect values; further flips affect keys. A
// corrupt key restarts the node, so this order lets a plan shrink to a variant without restarts.
const ValueFlipsMax = 5
