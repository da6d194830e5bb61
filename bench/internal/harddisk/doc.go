// Package harddisk implements "bench harddisk", which measures real processes on an emulated hard disk
// (bench/internal/diskmodel). It compares the current build with an earlier one (-before), with Garage (-garage) and
// with MinIO (-minio), and fails if the current build misses a target. It needs Linux, FUSE and root.
//
// The flag -only selects among these scenarios:
//
//	disk     the disk itself: random reads, synced appends and a sequential read
//	cold     one node with many objects of 256 bytes: further PUTs after a restart, and the start after a crash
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
// would. The program prod/internal/diskfs/filldisk writes them for the current build. An earlier build gets empty block
// files, and the other stores get nothing. The metadata store has no records of these blocks, so the scenario cold is
// the one that shows the cost of large metadata. The other scenarios run while churn waits for its garbage collection.
//
// An empty -granary leaves out the current build. To repeat one measurement quickly, use flags such as
// "-only large -turns 1 -stores DIR -out=".
//
// A trial replaces the earlier rows of its scenario and system in harddisk.csv, from which harddisk.md is generated.
//
// Restarts and GETs begin with an empty page cache. No request is retried.
//
// Stores are filled and aged without the disk's delays. With -stores, their images are kept for later runs. Delete an
// image when the build that filled it no longer matters, and an aged one after two weeks, when its scrub is due.
package harddisk
