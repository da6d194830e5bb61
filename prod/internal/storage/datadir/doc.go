// Package datadir decides which data a node keeps. It owns the data directory, the record of the block disks, the
// metadata snapshots and the recovery hold.
//
// There is one way in. Inspect describes a directory and its disks without changing them, and the commands are the
// methods of its result. Inspection.Open is the start of a node, and returns the Storage that it runs on. DESIGN.md
// lists the invariants, and what each command does in each state of a directory.
//
// The data directory is accessible only to its owner and contains:
//
//	FORMAT         the directory's kind (dev or node), format number and feature level; see formatfile.File
//	LOCK           locked by the running process; contains its process ID, and the evidence of a clean stop
//	node.key       the node's Ed25519 key; node.key.spare is a copy
//	metadata.db    the metadata store; its write-ahead log is metadata.db-log0 and metadata.db-log1
//	               and its large values are in metadata.db-values/
//	snapshots/     metadata snapshots, and stores replaced by a restore
//	LASTRUN        a state that the store has reached, which reveals an older copy or a lost log
//	HOLD           exists while snapshots and unreferenced blocks are kept for a recovery
//	DISK           the ID of the block disk, so that an empty mount point is not mistaken for it
//	DISKS          replaces DISK if data.disks is set: the ID and directory of each disk
//	blocks/        the block disk, unless data.block_dir is set
//	dev.json       the credentials of a --dev store
//	admin.sock     the admin API, while the process runs
//	granary.toml   the configuration, if init or join wrote one
package datadir
