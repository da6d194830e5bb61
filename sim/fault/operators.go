package fault

import "slices"

// Operator steps: routine commands of an operator, which are lines of a plan like faults. OperatorSteps describes each
// of them. [DrawPlan] never draws them, because only the system under test knows when they are safe.
const (
	RevertLayout    Kind = "revert-layout"
	ExpediteGC      Kind = "gc-now"
	RestoreSnapshot Kind = "restore"
	OfflineDisk     Kind = "offline-disk"
	PauseRepair     Kind = "pause-repair"
	PauseRebalance  Kind = "pause-rebalance"
	FinishUpgrade   Kind = "finish-upgrade"
)

var operatorSteps = []KindInfo{
	{
		Kind: RevertLayout,
		Description: "an operator returns to the previous layout once a node has dropped {} % of " +
			"its rows, or after the duration of the step",
		amount:         number,
		amountMax:      100,
		NeedsExtension: true,
	},
	{
		Kind:           ExpediteGC,
		Description:    "an operator asks for garbage to be collected now",
		target:         wholeCluster,
		NeedsExtension: true,
	},
	{
		Kind: RestoreSnapshot,
		Description: "a node's metadata is restored from a snapshot taken when the step began, " +
			"and its blocks stay; skipped if that would lose an acknowledged write",
		Destructive:    true,
		NeedsExtension: true,
	},
	{
		Kind: OfflineDisk,
		Description: "one of a machine's several disks is offline, and returns intact without a " +
			"restart",
		NeedsExtension: true,
	},
	{Kind: PauseRepair, Description: "an operator pauses a node's anti-entropy", NeedsExtension: true},
	{
		Kind:           PauseRebalance,
		Description:    "an operator pauses the job that copies and drops a node's partitions",
		NeedsExtension: true,
	},
	{
		Kind:           FinishUpgrade,
		Description:    "an operator raises the cluster's feature level",
		target:         wholeCluster,
		NeedsExtension: true,
	},
}

// OperatorSteps returns the descriptions of all operator steps, in report order.
func OperatorSteps() []KindInfo { return slices.Clone(operatorSteps) }
