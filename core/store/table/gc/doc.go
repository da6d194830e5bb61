// Package gc removes old tombstones. The replicas of a partition agree on a GC watermark, up to which all of
// them had the same rows. Then each removes its tombstones by itself.
//
// DESIGN.md has the protocol and its rules.
package gc
