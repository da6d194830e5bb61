package check

import (
	"cmp"
	"slices"

	"github.com/anishathalye/porcupine"
)

// dropImpliedReads returns ops without each read whose interval contains that of another read with the same result.
// Of several such reads with equal intervals, one remains. resultOf returns everything that the model uses of a read.
//
// This does not change whether ops are linearizable. A read leaves the state unchanged, so removing it keeps a legal
// order legal. Conversely, the longer read can be inserted at the instant of the shorter one, where it finds the same
// state. A paused node answers many long reads at once, and each of them can double the size of porcupine's search.
func dropImpliedReads[Result comparable](ops []porcupine.Operation,
	resultOf func(input any) (result Result, isRead bool)) []porcupine.Operation {
	// In this order, an operation comes after all those that it contains.
	order := make([]int, len(ops))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(i, j int) int {
		return cmp.Or(cmp.Compare(ops[j].Call, ops[i].Call), cmp.Compare(ops[i].Return, ops[j].Return))
	})

	implied := make([]bool, len(ops))
	earliestReturn := map[Result]int64{}
	for _, i := range order {
		result, isRead := resultOf(ops[i].Input)
		if !isRead {
			continue
		}
		if earliest, ok := earliestReturn[result]; ok && earliest <= ops[i].Return {
			implied[i] = true
		} else {
			earliestReturn[result] = ops[i].Return
		}
	}

	kept := make([]porcupine.Operation, 0, len(ops))
	for i, op := range ops {
		if !implied[i] {
			kept = append(kept, op)
		}
	}
	return kept
}

// atomicReadResult identifies the reads among the inputs of atomicRegisterModel, for dropImpliedReads.
func atomicReadResult(input any) (result keyObservation, isRead bool) {
	s, isRead := input.(*keyObservation)
	if !isRead {
		return keyObservation{}, false
	}
	return keyObservation{effect: s.effect, value: s.value, etag: s.etag}, true
}

// conditionalReadResult identifies the reads among the inputs of conditionalModel, for dropImpliedReads.
func conditionalReadResult(input any) (etag string, isRead bool) {
	op := input.(*Op)
	return op.ETag, op.Kind.isRead()
}
