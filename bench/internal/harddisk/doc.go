// Package harddisk implements "bench harddisk", which measures real processes on an emulated hard disk
// (bench/internal/diskmodel). It compares the current build with an earlier one (-before), with Garage (-garage) and
// with MinIO (-minio), and fails if the current build misses a target. It needs Linux, FUSE and root.
//
// The flag -only selects among these scenarios:
//
//	disk     the disk itself: random reads, synced appends and a sequential read
//	cold     one node with many objects of 256 bytes: further PUTs after a restart, and the start after a crash
//	outgrown the same store, with a page cache of a fraction of its size: GETs with random keys, a listing and PUTs
//	sizes    one node: PUT and GET of small, medium and large objects, the scrub, and the start after a crash
//	split    the same, with the metadata on the disk of -folder and only the blocks on the hard disk
//	replica  three nodes: small PUTs through a fast node, with and without one replica on a very slow disk
//	churn    the allocated space and the large PUT and GET, after half of the objects were replaced and collected
//	large    PUT and GET of one object of 512 MiB
//	small    objects of 100 KiB: PUT, GET in the same order, and GET in random order
//	scrub    the scrub without its speed limit
//	start    the time and the memory that the blocks of an aged disk add to a start
//
// The last five use an aged disk, which has the directory or index entries of a million blocks, as a terabyte of data
// would. The program prod/internal/storage/diskfs/filldisk writes them for a build that has packs. Version 0.2 gets
// empty block files, and the other stores get nothing. The metadata store has no records of these blocks, so the
// scenario cold is the one that shows the cost of large metadata. The other scenarios run while churn waits for its
// garbage collection.
//
// Further scenarios compare builds of granary by the disk's busy time and counts:
//
//	rebuild    the seeks of a large GET from a disk that was rebuilt from other nodes
//	snapshot   a snapshot of metadata that is nine times as large as the page cache
//	random     small PUTs with random keys into the same store
//	photos     PUTs of 4 MiB into a store of 4 TB, of whose metadata a quarter fits into the page cache
//	restart    starts with 1 TB, after a clean stop, a kill and a reboot
//	terabytes  10 TB with 2 GB of memory: starts, the status, and clients during a snapshot and a mass deletion
//
// The last five use stores from prod/internal/storage/datadir/fillstore, and need the memory controller of Linux's
// control groups. -scale changes their size. Most of their blocks have no content, so the scrub is paused, and reading
// an old object costs its seeks but not its transfer. The file system of -folder must allow sparse files of
// 13 TB.
//
// An empty -granary leaves out the current build. To repeat one measurement quickly, use flags such as
// "-only large -turns 1 -stores DIR -out=".
//
// A trial replaces the earlier rows of its scenario and system in harddisk.csv, from which harddisk.md is generated.
//
// GETs and, except in the scenario restart, starts begin with an empty page cache. No request is retried.
//
// Stores are filled and aged without the disk's delays. With -stores, their images are kept for later runs. Delete an
// image when the build that filled it no longer matters, and an aged one after two weeks, when its scrub is due.
// With a generated image from another commit, terabytes would measure the first start of a new version.
package harddisk
