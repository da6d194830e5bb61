package table

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"granary/core/lib/codec"
	"granary/core/store/table/replica"
)

// Pick returns the same as decoding, clearing and encoding.
func TestPickMatchesDecodeAndEncode(t *testing.T) {
	def := objectDef()
	for seed := range uint64(2_000) {
		r := rand.New(rand.NewPCG(seed, 4))
		o := object{Winner: winner{Stamp: r.Uint64() >> r.IntN(64), State: uint8(r.IntN(3))}}
		o.Winner.Size = r.Int64() >> r.IntN(63)
		o.Winner.ETag = string(bytes.Repeat([]byte("e"), r.IntN(40)))
		o.Winner.Blocks = make([]byte, r.IntN(70_000)>>r.IntN(17))
		for range r.IntN(4) {
			o.Winner.Headers = append(o.Winner.Headers, [2]string{"name", "value"})
			o.Marks = append(o.Marks, [16]byte{1})
		}
		row, err := codec.Marshal(o)
		if err != nil {
			t.Fatal(err)
		}
		listed := object{Winner: o.Winner}
		listed.Winner.Headers, listed.Winner.Blocks = nil, nil
		want, err := codec.Marshal(listed)
		if err != nil {
			t.Fatal(err)
		}
		got, live, err := summary([]byte("dst"), row)
		if err != nil || !bytes.Equal(got, append([]byte("dst"), want...)) || live != def.Live(o) {
			t.Fatalf("seed %d: %x live %v, %v; want %x", seed, got, live, err, want)
		}
		pick := replica.PickUint
		if pick(row, 1, 2) != o.Winner.Stamp || pick(row, 1, 9) != 0 || pick(row, 1, 1) != 0 {
			t.Fatalf("seed %d: fields", seed)
		}
	}
}

//fuzz:others
func FuzzPick(f *testing.F) {
	full := object{Winner: winner{State: 1, Headers: [][2]string{{"a", "b"}}}, Marks: [][16]byte{{1}}}
	for _, o := range []object{{}, full} {
		row, err := codec.Marshal(o)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(row)
	}
	f.Add([]byte{0xa1, 0x01, 0xbb, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, b []byte) {
		replica.PickUint(b, 1, 3)
		replica.PickBytes(replica.PickFirstElement(replica.PickAt(b, 1, 7)), 1)
		_ = replica.SplitFields(make([][]byte, 4), b)
		if out, err := replica.PickSubset(nil, b, listedFields); err == nil && len(out) > len(b) {
			t.Fatalf("%x grew to %x", b, out)
		}
	})
}
