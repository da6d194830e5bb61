package fault

import "slices"

// Faults that make calls block instead of fail. Hangs describes each of them. [DrawPlan] never draws them, because its
// faults end before a hang could be told from a slow disk.
const (
	HungDisk   Kind = "hung-disk"
	FrozenDisk Kind = "frozen-disk"
	HungStore  Kind = "hung-store"
)

var hangs = []KindInfo{
	{
		Kind:           HungDisk,
		Description:    "all calls to a machine's disk block, and complete when the fault ends",
		NeedsExtension: true,
	},
	{
		Kind:           FrozenDisk,
		Description:    "writes and removals on a machine's disk block, and complete when the fault ends",
		NeedsExtension: true,
	},
	{
		Kind:           HungStore,
		Description:    "commits of the metadata store block, and complete when the fault ends",
		NeedsExtension: true,
	},
}

// Hangs returns the descriptions of all kinds of hang, in report order.
func Hangs() []KindInfo { return slices.Clone(hangs) }
