// Package disk implements [block.Disk] for the simulator, with in-memory files that model the worst crash
// behavior of a real file system.
//
// An [Image] is the storage medium and outlives the nodes that use it; [Open] gives a node a [Disk] handle on
// it. The image tracks two states of every file: the state visible to a running node (the page cache) and the
// durable state. A Write performs the same steps as on a real disk, each taking virtual time: create a
// temporary file, write it, sync it, rename it and sync the directory. [Image.PowerCut] then produces a state
// that a real machine could be left in:
//
//   - a rename or removal not followed by a directory sync is kept or lost, independently for each file;
//   - in an unsynced file, each 4 KiB page is intact, zeroed or garbage, and the file may be truncated;
//   - temporary files are gone.
//
// A node that is killed without a power cut loses only its temporary files.
//
// [Disk.Walk] returns the files as a disk with packs does, in an order that depends on when they were written.
//
// Faults can be injected at any moment: slow I/O, a full, read-only, hung or dead disk, deferred erasure, failing
// syncs, bit flips, unreadable sectors and misdirected writes. Two faults are not modelled: a failed directory sync
// whose renames a later sync falsely reports as durable, and corruption of the directories themselves.
//
// The behavior is a pure function of the calls and the random streams.
//
// This package is part of granary's public API.
package disk
