package k2v

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"testing"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/golden"
)

// drawEncodedItem returns the row of an item after some random writes.
func drawEncodedItem(random *rand.Rand) []byte {
	row := itemRow{PK: "pé"}
	for range random.IntN(5) {
		v := crdt.DVVSValue{ID: crdt.WriteID{byte(random.Uint32())}, Retried: random.IntN(4) == 0}
		v.Deleted = random.IntN(4) == 0
		if !v.Deleted {
			v.Bytes = bytes.Repeat([]byte("v"), random.IntN(30))
		}
		seen := row.State.Context()
		row.State, _ = row.State.Write(random.Uint64N(3)+1, random.Uint64()>>20, seen[random.IntN(len(seen)+1):], v)
	}
	return golden.Must(codec.Marshal(row))
}

// checkView fails if viewItemRow accepts an encoding that the general decoder rejects, or reads it differently.
func checkView(t *testing.T, encoded []byte) (ok bool) {
	got, ok := viewItemRow(encoded)
	var want itemRow
	if err := codec.Unmarshal(encoded, &want); ok && (err != nil || !reflect.DeepEqual(got, want)) {
		t.Fatalf("%x: %+v, want %+v, %v", encoded, got, want, err)
	}
	return ok
}

func TestViewAgreesWithDecoder(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		encoded := drawEncodedItem(random)
		if !checkView(t, encoded) {
			t.Fatalf("%x is left to the general decoder", encoded)
		}
		for range 20 {
			damaged := bytes.Clone(encoded)
			damaged[random.IntN(len(damaged))] ^= 1 << random.IntN(8)
			checkView(t, damaged)
			checkView(t, encoded[:random.IntN(len(encoded))])
		}
	}
}

// The view of a row from another node is that of the general decoder.
//
//fuzz:others
func FuzzViewItemRow(f *testing.F) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 5 {
		f.Add(drawEncodedItem(random))
	}
	f.Fuzz(func(t *testing.T, encoded []byte) { checkView(t, encoded) })
}
