// Package gc garbage collects tombstones, the rows that record deletions. A tombstone can be removed only
// once every replica has it, or an older value could reappear. A GC round establishes this in three steps:
//
//  1. All replicas close a timestamp: they stop accepting new writes at or below it.
//  2. The replicas sync their rows.
//  3. All replicas raise their GC watermark, the timestamp up to which they had identical rows.
//
// After a delay that lets running reads finish, the watermark becomes the purge mark, and each replica
// independently removes its tombstones up to that mark.
//
// DESIGN.md describes the protocol and its rules.
//
// This package is not public API, and may change at any time.
package gc
