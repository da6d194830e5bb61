package layoutcmd

// Layout holds the subcommands of granary layout.
type Layout struct {
	Show         layoutShowCmd      `cmd:"" help:"Show node roles and staged changes."`
	Assign       layoutAssignCmd    `cmd:"" help:"Stage a node's role: zone, capacity and tags."`
	Remove       layoutRemoveCmd    `cmd:"" help:"Stage the removal of a node's role."`
	Params       layoutParamsCmd    `cmd:"" help:"Stage replicas, zones, partitions or tolerance."`
	Plan         layoutPlanCmd      `cmd:"" help:"Preview the effect of the staged changes."`
	Apply        layoutApplyCmd     `cmd:"" help:"Apply the staged changes as a new layout version."`
	Revert       layoutRevertCmd    `cmd:"" help:"Discard staged changes, or stage an earlier version."`
	History      layoutHistoryCmd   `cmd:"" help:"List layout versions and their changes."`
	Explain      layoutExplainCmd   `cmd:"" help:"Explain the limit on usable capacity or a node's share."`
	Simulate     layoutSimulateCmd  `cmd:"" help:"Compute a hypothetical layout without applying it."`
	CapacityPlan layoutCapacityCmd  `cmd:"" help:"Find the cheapest way to reach a usable capacity."`
	Rebalance    layoutRebalanceCmd `cmd:"" help:"Spread data more evenly, within a transfer budget."`
}
