// Package diskcmd implements granary disk, which lists, adds and replaces the block disks of the node on this machine.
//
// Adding and replacing consist of steps that an operator could also take one by one. No progress is recorded: each run
// looks at the configuration, the disk and the node, and plans the steps that are still missing.
package diskcmd
