// Package lint enforces the repository's source rules as tests: allowed imports, determinism, doc comments
// and size limits.
//
//  1. Imports. lattice.txt lists which package may import which, with reasons. [ImportRules] parses it and checks
//     the output of go list against it.
//  2. Determinism. [Analyzer] reports code in core, netsim and sim that could make two runs of the same seed
//     differ: goroutines, channels, clocks, global randomness, locks and map iteration order. A `//det:ok
//     reason` comment at the end of a line, or on the line above, suppresses a false positive. A suppression
//     that has no reason or matches no finding is itself reported. Test files are not checked.
//  3. Documentation. Every package and every exported name needs a doc comment; see [CheckDocComments].
//  4. Sizes. [CheckSizeLimits] limits the length of files and lines, [CheckMethodCounts] the methods of a type, and
//     [LongFuncs] lists long functions.
//  5. Formats. Nothing that a released version stores or sends may change; see the subpackage schema.
//  6. Invariants. Each numbered invariant of a design page names a test that exists; see invariants_test.go.
//  7. Build time. Tests must not force other packages to be compiled again; see recompile_test.go.
//  8. Conditions. An if header hides no step ([CheckIfHeaders]), and && inside || has parentheses
//     ([CheckMixedConditions]).
//  9. One thing on a line. A literal that spans several lines gives each field its own ([CheckLiteralLayout]), and an
//     assignment lists at most two values ([CheckAssignments]).
//  10. Words. Each hand-written page stays within its budget in budgets.txt.
//
// go test -run . ./sim/tools/internal/lint applies all rules to the whole module. The analyzer is also a vet tool:
//
//	go build -o detlint ./sim/tools/detlint && go vet -vettool=./detlint ./...
//
// The canary packages under testdata violate every rule once, and the analyzer must report each violation.
package lint
