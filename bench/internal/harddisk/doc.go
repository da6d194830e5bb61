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
//
// A trial replaces the earlier rows of its scenario and system in harddisk.csv, from which harddisk.md is generated.
//
// Restarts and GETs begin with an empty page cache. No request is retried.
//
// The scenario cold fills its store without the disk's delays. With -stores, it keeps the filled image for later
// runs. Delete an image when the build that filled it no longer matters.
package harddisk
