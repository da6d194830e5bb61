// Package consistency checks granary's consistency guarantees with porcupine. It consists of tests:
//
//	go test -v ./sim/consistency
//
// Each test sends S3 requests to simulated clusters of whole nodes, and lets porcupine search for an order of the
// requests that explains the responses. The models are in package check. A violation is drawn in
// bin/consistency, as porcupine's picture (history.html) and as a space-time diagram (space-time.svg).
// TestNotLinearizableAtReadAfterWrite and TestWriteCanTakeEffectTwiceAtReadAfterWrite each draw one on purpose, at a
// weaker level than the default. With LONG_TESTS=1, each guarantee is checked on 200 clusters.
//
// This package is not public API, and may change at any time.
package consistency
