package repaircmd

// Scrub holds the subcommands of granary scrub.
type Scrub struct {
	Start  scrubStartCmd  `cmd:"" help:"Check every block and row on this node and repair corruption."`
	Status scrubStatusCmd `cmd:"" help:"Show scrub results for each disk."`
}

// Snapshot holds the subcommands of granary snapshot.
type Snapshot struct {
	Create  snapshotCreateCmd  `cmd:"" help:"Take a snapshot of this node's metadata now."`
	List    snapshotListCmd    `cmd:"" help:"List this node's metadata snapshots."`
	Restore snapshotRestoreCmd `cmd:"" help:"Restore a stopped node's metadata from a snapshot."`
	Release snapshotReleaseCmd `cmd:"" help:"Stop keeping old snapshots and unreferenced blocks for recovery."`
}

// Lost holds the subcommands of granary lost.
type Lost struct {
	List    lostListCmd    `cmd:"" help:"List all objects, K2V items and records that cannot be read."`
	Discard lostDiscardCmd `cmd:"" help:"Give up this node's lost rows, or the versions whose content is lost."`

	Blocks listLostBlocksCmd `cmd:"" help:"List the blocks with no reachable replica, and their objects."`
	Mark   blockMarkLostCmd  `cmd:"" help:"Stop waiting for blocks that no node holds, and mark them as lost."`
}
