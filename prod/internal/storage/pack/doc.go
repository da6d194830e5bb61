// Package pack stores blocks as records in large append-only files, and frees their space by punching holes. Package
// diskfs combines it with block files. DESIGN.md has the invariants, and docs/reference/disk-format.md the format.
//
//	packs/
//	  0000000001-SECRET.pack  a sequence of records, each beginning at a multiple of 4 KiB
//	  INDEX                   a cache of the records' positions and hashes, which is checked against the packs
//
// No file stays open between calls. Methods that take a [durable.Dir] reach all files through it.
//
// The steps create, folder, append, sync, punch, remove and index each have a failpoint before and after them, such as
// pack/sync-before (see package failpoint). Compaction also passes move-appended, move-synced and move-finished.
package pack
