// Package lint has the rules of the source tree, as tests: which package may import which, what a
// deterministic package may use, which names need documentation, and how long files
// may be.
//
//  1. The lattice. lattice.txt says which package may import which, with the reason; [Lattice] reads it and
//     judges what go list reports.
//  2. Determinism. [Analyzer] finds code in core, netsim and sim that could make two runs of one seed differ:
//     goroutines, channels, clocks, global randomness, locks, map order. The comment `//det:ok reason`
//     excuses a harmless line, at its end or on the line above. An excuse without a reason, or without a
//     finding, is a finding itself. Test files are not checked.
//  3. Documentation. Every package and every exported name has a doc comment, [Docs].
//  4. Sizes. Files and lines have limits, [Sizes]; long functions are listed, [LongFuncs].
//
// go test ./sim/tools/lint enforces all of it over the whole module. The analyzer alone also runs as a vet tool:
//
//	go build -o detlint ./sim/tools/detlint && go vet -vettool=./detlint ./...
//
// The canary under testdata breaks every rule once, and the analyzer must find each fault.
package lint
