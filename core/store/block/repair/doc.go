// Package repair runs the background jobs of the block store. Resync fetches missing blocks, removal deletes
// unreferenced blocks, scrub detects corruption, and trim replaces copies with fragments. The package also lists the
// blocks that no node holds, and marks them as lost at the operator's request.
//
// A job decides what to do next and how fast, and consults the other nodes. Each change to a block is then one call
// of package local, which checks the preconditions again under the hash lock.
//
// A node calls [RegisterJobs], [New], [Service.LoadJobState] and [Service.Start]. ../DESIGN.md has the invariants.
//
// This package is not public API, and may change at any time.
package repair
