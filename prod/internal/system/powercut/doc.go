// Package powercut tests code against modelled power cuts, and checks that each of its syncs is necessary.
//
// A test runs real code on a real directory while a [Recording] observes its syncs through package durable, and
// states with [Recording.Promise] what must hold after a power cut from then on. [Recording.Verify] then cuts the
// power before every sync and at every promise: it builds the states in which the cut could leave the directory, and
// checks the promise against each.
//
// After a cut:
//
//  1. A file has its content as of its last sync, or any later content, or a mixture of their sectors.
//  2. Each entry of a directory is as of the directory's last sync, or as at any later time. Syncing a file does not
//     make its entry durable, and entries do not persist in any particular order.
//  3. A bbolt commit is atomic and syncs its file if, and only if, its syncs are enabled.
//
// Real file systems promise no more, but usually do more, so real power cuts (see bench/internal/crash) hide most
// missing syncs.
//
// The states that are tried are those in which all unsynced changes are lost or all are kept, and those that differ
// from either in one file or one entry. The directory is observed only at syncs and promises, so a state that both
// begins and ends between two of them is missed.
//
// # Mutants
//
// The file syncs.txt lists every sync under prod, with either the test that fails without it or the reason why no
// test can. The running process cannot tell whether a sync took effect, so a mutant needs no new build or run: Verify
// replays the recording without the syncs of one call site, and fails unless that breaks a promise.
package powercut
