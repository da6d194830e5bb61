package codec

import (
	"errors"
	"testing"
)

type color uint8

func (c color) Known() bool { return c <= 2 }

// opaque and wrapped have their own decoders.
type (
	opaque  struct{ v inner }
	wrapped struct{ opaque }
)

func (o *opaque) UnmarshalCBOR(data []byte) error { return Unmarshal(data, &o.v) }
func (wrapped) EncodedAs() any                    { return inner{} }

type tuple struct {
	_     struct{} `cbor:",toarray"`
	N     int
	Color color
}

type everything struct {
	inner
	Color   color           `cbor:"3,keyasint"`
	Colors  []color         `cbor:"4,keyasint"`
	ID      [2]byte         `cbor:"5,keyasint"`
	Sum     [2]uint64       `cbor:"6,keyasint"`
	Tuples  []tuple         `cbor:"7,keyasint"`
	Next    *everything     `cbor:"8,keyasint"`
	Opaque  *opaque         `cbor:"9,keyasint"`
	Wrapped wrapped         `cbor:"10,keyasint"`
	ByColor map[color]inner `cbor:"30,keyasint"`
	Text    bool            `json:"text"`
	Omitted bool            `cbor:"-"`
}

func TestStrictDecoding(t *testing.T) {
	type m = map[any]any
	known, unknown := m{1: "a"}, m{1: "a", 20: 1}
	for _, tt := range []struct {
		name             string
		value            m
		strict, envelope error
	}{
		{
			name: "known",
			value: m{
				1:      "a",
				3:      2,
				4:      []byte{1},
				5:      []byte{1, 2},
				6:      []int{1, 1 << 30},
				7:      [][]int{{-1, 2}},
				8:      m{8: nil, 9: nil},
				9:      known,
				10:     known,
				30:     m{2: known},
				"text": true,
			},
		},
		{name: "unused key", value: unknown, strict: ErrUnsupported},
		{name: "high key", value: m{300: m{1: []any{"x", nil}}}, strict: ErrUnsupported},
		{name: "negative key", value: m{-2: "a"}, strict: ErrUnsupported},
		{name: "text key", value: m{"Omitted": true}, strict: ErrUnsupported},
		{name: "nested key", value: m{8: unknown}, strict: ErrUnsupported, envelope: ErrUnsupported},
		{name: "key in a map value", value: m{30: m{1: unknown}}, strict: ErrUnsupported, envelope: ErrUnsupported},
		{name: "key behind UnmarshalCBOR", value: m{9: unknown}, strict: ErrUnsupported, envelope: ErrUnsupported},
		{name: "key in a Wrapper", value: m{10: unknown}, strict: ErrUnsupported, envelope: ErrUnsupported},
		{name: "enum", value: m{3: 3}, strict: ErrUnsupported, envelope: ErrUnsupported},
		{name: "enum in a list", value: m{4: []byte{1, 3}}, strict: ErrUnsupported, envelope: ErrUnsupported},
		{name: "enum in a tuple", value: m{7: [][]int{{1, 200}}}, strict: ErrUnsupported, envelope: ErrUnsupported},
		{name: "enum as a map key", value: m{30: m{3: known}}, strict: ErrUnsupported, envelope: ErrUnsupported},
		{name: "short bytes", value: m{5: []byte{1}}, strict: ErrMalformed, envelope: ErrMalformed},
		{name: "long bytes", value: m{5: []byte{1, 2, 3}}, strict: ErrMalformed, envelope: ErrMalformed},
		{name: "null for bytes", value: m{5: nil}, strict: ErrMalformed, envelope: ErrMalformed},
		{name: "long array", value: m{6: []int{1, 2, 3}}, strict: ErrMalformed, envelope: ErrMalformed},
		{name: "long tuple", value: m{7: [][]int{{1, 2, 3}}}, strict: ErrMalformed, envelope: ErrMalformed},
		{name: "other type", value: m{1: 5}, strict: ErrMalformed, envelope: ErrMalformed},
	} {
		data := must(Marshal(tt.value))
		if err := Unmarshal(data, new(everything)); !errors.Is(err, tt.strict) {
			t.Errorf("%s: Unmarshal: %v, want %v", tt.name, err, tt.strict)
		}
		if err := Check[everything](data); !errors.Is(err, tt.strict) {
			t.Errorf("%s: Check: %v, want %v", tt.name, err, tt.strict)
		}
		if err := UnmarshalEnvelope(data, new(everything)); !errors.Is(err, tt.envelope) {
			t.Errorf("%s: UnmarshalEnvelope: %v, want %v", tt.name, err, tt.envelope)
		}
		for n := range data {
			if Check[everything](data[:n:n]) == nil {
				t.Errorf("%s: Check accepts the first %d bytes", tt.name, n)
			}
		}
	}
}

// Listings call Check for every row.
func TestCheckDoesNotAllocate(t *testing.T) {
	data := must(Marshal(fullRow()))
	if n := testing.AllocsPerRun(10, func() { must(0, Check[row](data)) }); n > 0 {
		t.Errorf("%v allocations", n)
	}
}

func BenchmarkCheck(b *testing.B) {
	data := must(Marshal(fullRow()))
	for b.Loop() {
		must(0, Check[row](data))
	}
}
