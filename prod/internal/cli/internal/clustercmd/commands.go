package clustercmd

import "granary/prod/internal/cli/internal/repaircmd"

// Node holds the subcommands of granary node.
type Node struct {
	List       nodeListCmd         `cmd:"" help:"List the nodes of the cluster."`
	Invite     nodeInviteCmd       `cmd:"" help:"Issue a one-time join token for a new node."`
	Remove     nodeRemoveCmd       `cmd:"" help:"Move a node's data to the others, and remove it for good."`
	OKToStop   nodeOKToStopCmd     `cmd:"" help:"Check whether a node or zone can be stopped safely."`
	Restart    nodeRestartCmd      `cmd:"" help:"Safely restart this node, or all nodes in turn."`
	Connect    nodeConnectCmd      `cmd:"" help:"Give this node the new address of another node."`
	Reset      repaircmd.NodeReset `cmd:"" help:"Give a stopped node empty metadata, and keep its blocks."`
	AcceptLoss nodeAcceptLossCmd   `cmd:"" help:"Declare a node's data permanently lost."`

	MergeReplicas nodeMergeReplicasCmd `cmd:"" help:"Merge the replicas after most nodes were rolled back."`

	ConfirmRecovery nodeConfirmCmd `cmd:"" help:"Resume lifecycle rules and replication."`
}

// Upgrade holds the subcommands of granary upgrade.
type Upgrade struct {
	Finish upgradeFinishCmd `cmd:"" help:"Enable new features once all nodes are upgraded (irreversible)."`
}

// Clock holds the subcommands of granary clock.
type Clock struct {
	Confirm clockConfirmCmd `cmd:"" help:"Confirm today's date, and expire the data that is due by it."`
}
