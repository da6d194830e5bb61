// Package scale implements "bench scale", which measures real processes through S3 as their stores grow. It
// compares the current build with an earlier one (-before) and with Garage (-garage), and fails if the
// current build misses a target. It needs Linux, and root for loop devices and emulated networks.
//
// The flag -only selects among these scenarios:
//
//	small      one node: write, read, list and delete objects of 16 KiB, then purge them
//	millions   one node: write, read, list and delete five million objects of 256 bytes
//	catch-up   three zones: a node returns and fetches the objects that it missed
//	rebuild    three zones: a node loses its block disk, and then everything but its key
//	reset      three zones: a node behind a slow line is reset, and rejoins with its blocks
//	free       three zones: space is freed after a mass deletion
//	lifecycle  three zones: a lifecycle rule expires noncurrent versions
//	idle       three zones: wake-ups, CPU time, syncs and traffic without clients
//	idle-one   one node: the same
//
// The scenario idle-upload repeats idle after larger uploads, which leave parallel connections open for ten minutes.
//
// The background jobs run without speed limits and without clients. The scenarios catch-up-put, free-put and
// lifecycle-put repeat them with the default limits, and measure how much they delay small PUTs.
//
// A trial is one scenario on one system, with a cluster of its own. Only one trial works at a time, but
// others proceed while it waits for a purge delay or observes idle nodes. One run of several scenarios is
// therefore much shorter than separate runs.
//
// The results are in the directory "scale". A trial replaces the earlier rows of its scenario and system in data.csv,
// from which README.md and the description of the figures are generated.
package scale
