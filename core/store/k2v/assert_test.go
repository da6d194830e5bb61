package k2v

import (
	"testing"

	"pgregory.net/rapid"

	"granary/core/lib/crdt"
	"granary/core/store/table/replica"
)

func TestAssertionsDetectLostValue(t *testing.T) {
	const nodeA, nodeB = 2, 3
	tx := &replica.Tx{}
	stored, _ := crdt.DVVS{}.Write(nodeA, 0, nil, crdt.DVVSValue{ID: crdt.WriteID{1}})
	concurrent, _ := crdt.DVVS{}.Write(nodeB, 0, nil, crdt.DVVSValue{ID: crdt.WriteID{2}})

	// Both results are wrong in the same way: the last writer has won without having read the stored value.
	if assertMerge(tx, stored, concurrent, concurrent) {
		t.Error("a merge may drop a concurrent value")
	}
	if assertWrite(tx, stored, concurrent, crdt.Context{{Node: nodeB, Time: 100}}) {
		t.Error("a write may drop a value that its token does not cover")
	}
}

// No input violates the assertions. The ranges are small, so that the histories have forged tokens, retried writes, and
// dots that are used twice, as after an undetected rollback.
func TestAssertionsHoldForAnyInput(t *testing.T) {
	tx := &replica.Tx{}
	times := rapid.Uint64Range(0, 12)
	rapid.Check(t, func(t *rapid.T) {
		var replicas [3]crdt.DVVS
		anyReplica := rapid.SampledFrom([]*crdt.DVVS{&replicas[0], &replicas[1], &replicas[2]})
		t.Repeat(map[string]func(*rapid.T){
			"write": func(t *rapid.T) {
				var token crdt.Context
				for node := range uint64(4) { // 0 is crdt.AllNodes
					if rapid.Bool().Draw(t, "in the token") {
						token = append(token, crdt.Dot{Node: node, Time: times.Draw(t, "time")})
					}
				}
				item := anyReplica.Draw(t, "replica")
				value := crdt.DVVSValue{ID: crdt.WriteID{rapid.ByteMax(15).Draw(t, "ID")}}
				next, _ := item.Write(rapid.Uint64Range(1, 3).Draw(t, "writer"), 0, token, value)
				next = next.RaiseFloor(times.Draw(t, "watermark"))
				if !assertWrite(tx, *item, next, token) {
					t.Fatalf("false alarm for a write to %+v with the token %v", *item, token)
				}
				*item = next
			},
			"merge": func(t *rapid.T) {
				item := anyReplica.Draw(t, "replica")
				incoming := *anyReplica.Draw(t, "sender")
				joined := item.Join(incoming)
				if !assertMerge(tx, *item, incoming, joined) {
					t.Fatalf("false alarm for a merge of %+v into %+v", incoming, *item)
				}
				*item = joined
			},
		})
	})
}
