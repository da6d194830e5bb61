// Package daemon runs a production node. It connects the core to real disks, sockets and clocks, and serves
// its endpoints.
//
// The data directory is accessible only to its owner and contains:
//
//	FORMAT         the directory's kind (dev or node), format number and feature level; see formatfile.File
//	LOCK           locked by the running process; contains its process ID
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
//
// The tests cite these rules:
//
//  1. Only one process uses a data directory. A directory of another format or kind (dev or node), or one
//     that contains unrelated files, is rejected and left unmodified.
//  2. Only the directory's owner can use the admin API without a token: the directory has mode 0700 and the
//     socket has mode 0600. Over TCP, the API requires a bearer token, and either loopback or TLS.
//  3. A client that neither sends nor receives data is disconnected after the stall timeout, regardless of
//     how long its request may take in total. Connections, headers and handshakes are bounded.
//  4. Stop closes the stores only after requests and background writes have finished or its deadline has
//     passed. Meanwhile, the node accepts no new requests and /readyz returns 503.
//  5. An invariant violation or a failed sync terminates the process immediately with ExitFatal. The data on
//     disk is then intact, but the state in memory cannot be trusted.
//  6. When free space falls to the reserve, writes of objects and K2V items fail with an error that states
//     the cause. Reads, deletions and other metadata updates continue.
//  7. A snapshot is either complete or absent. An interrupted restore leaves either the old store or the
//     restored one, and a restored store has a new identity.
//  8. Every block disk of an encrypted node has the wrapped data key. A key rotation is reported as finished only
//     when the data directory and all configured disks have the new wrapping.
//  9. The snapshot on a block disk is replaced only by a verified snapshot of the same node and cluster. It gives
//     way to blocks, and is used only on the operator's command.
//  10. What a directory is (new, intact, damaged or another node's) is decided before anything but LOCK is written, in
//     inspect.go. Only ResetNode creates a store beside the remains of another. Every refusal has a remedy and a code.
//  11. A snapshot displaces another only after it has been verified. Nothing deletes what a recovery hold protects.
package daemon
