// Package model defines the rows that store objects, and the rules by which one replica merges, indexes and frees
// them. It sends no messages: all of its code runs on values, or inside a local transaction.
//
// A node calls [RegisterTables] once. The hooks of these tables keep noncurrent versions, enforce object lock, append
// to the change feeds and record garbage, each in the transaction that merges a row. [QueryServer] answers the reads
// of coordinators, and [Salvager] reads objects from a damaged store.
//
// The packages around it coordinate replicas, and none of them imports another: object serves requests, changefeed
// reads the feeds, expiry applies lifecycle rules, reclaim releases block references, and inspect examines one
// replica. ../DESIGN.md describes the rows and their invariants.
//
// This package is not public API, and may change at any time.
package model
