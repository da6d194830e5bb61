// Package array combines several disks of different sizes into one [block.Disk].
//
// Each block's home disk is chosen by weighted rendezvous hashing of the disk IDs and the block hash. Every
// disk thus receives a share proportional to its weight, no placement table is stored, and adding or removing
// a disk moves only that disk's share. The rules are:
//
//  1. Write stores a block on its home disk or, if that is full or read-only, on the next disk in the block's
//     order of preference. It then removes the block from all other writable disks.
//  2. Read tries the disks in the block's order of preference, read-only disks last, and returns the first
//     file found.
//  3. A disk goes offline if a write fails although the disk is neither full nor read-only, or if it cannot
//     list its files or report its usage. Its blocks then count as absent, and the other disks continue. The last
//     disk stays in use unless it is absent; the array returns its errors. A failed read costs only its block,
//     and a failed search ([Array.OmitStored]) only the files that cannot be read.
//  4. A disk that could not be opened, because it is missing or is not the expected disk, is offline from the
//     start. [Array.MarkAbsent] and [Array.BringOnline] follow a disk that disappears and appears. Without
//     any disk in use, all operations fail.
//  5. A disk whose space the metadata store needs is written only if the others are full, and is home to no block
//     while it is being evacuated. See [Array.SetPressure].
//  6. With [Array.WatchForHangs], a disk that hangs is offline, even the last one, until all of its operations have
//     ended. Their callers continue on the other disks. Nothing can observe the disk meanwhile, so a late write
//     or removal has the same effect as one just before the disk went offline. The error of a late read is
//     returned by the next reads of its block, and reported to [Array.OnLateReadError].
//
// The array only reports what it observes. [local.DiskHealth.After] decides the resulting state of the disk.
//
// Reading a block that is on no disk in use returns [block.ErrNotFound], with the cause if a disk is offline.
// Package block resyncs such blocks from other nodes, and its scrub moves misplaced blocks to their home
// disk.
//
// This package is not public API, and may change at any time.
package array
