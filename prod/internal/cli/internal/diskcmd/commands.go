package diskcmd

// Disk holds the subcommands of granary disk.
type Disk struct {
	List    listCmd       `cmd:"" help:"Show this node's disks, with their free space and state."`
	Add     addCmd        `cmd:"" help:"Give this node another disk, and raise its capacity."`
	Replace replaceCmd    `cmd:"" help:"Use an empty disk that is mounted in place of a failed one."`
	Adopt   diskAdoptCmd  `cmd:"" help:"Make a configured directory a block disk of this stopped node."`
	Forget  diskForgetCmd `cmd:"" help:"Let this stopped node go on without a disk that data.disks leaves out."`
}
