// Package gc garbage collects tombstones. The replicas of a partition agree on a GC watermark, a timestamp up
// to which they all had identical rows. Each replica then purges its older tombstones independently.
//
// DESIGN.md describes the protocol and its rules.
package gc
