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
		{"known", m{1: "a", 3: 2, 4: []byte{1}, 5: []byte{1, 2}, 6: []int{1, 1 << 30}, 7: [][]int{{-1, 2}},
			8: m{8: nil, 9: nil}, 9: known, 10: known, 30: m{2: known}, "text": true}, nil, nil},
		{"unused key", unknown, ErrUnsupported, nil},
		{"high key", m{300: m{1: []any{"x", nil}}}, ErrUnsupported, nil},
		{"negative key", m{-2: "a"}, ErrUnsupported, nil},
		{"text key", m{"Omitted": true}, ErrUnsupported, nil},
		{"nested key", m{8: unknown}, ErrUnsupported, ErrUnsupported},
		{"key in a map value", m{30: m{1: unknown}}, ErrUnsupported, ErrUnsupported},
		{"key behind UnmarshalCBOR", m{9: unknown}, ErrUnsupported, ErrUnsupported},
		{"key in a Wrapper", m{10: unknown}, ErrUnsupported, ErrUnsupported},
		{"enum", m{3: 3}, ErrUnsupported, ErrUnsupported},
		{"enum in a list", m{4: []byte{1, 3}}, ErrUnsupported, ErrUnsupported},
		{"enum in a tuple", m{7: [][]int{{1, 200}}}, ErrUnsupported, ErrUnsupported},
		{"enum as a map key", m{30: m{3: known}}, ErrUnsupported, ErrUnsupported},
		{"short bytes", m{5: []byte{1}}, ErrMalformed, ErrMalformed},
		{"long bytes", m{5: []byte{1, 2, 3}}, ErrMalformed, ErrMalformed},
		{"null for bytes", m{5: nil}, ErrMalformed, ErrMalformed},
		{"long array", m{6: []int{1, 2, 3}}, ErrMalformed, ErrMalformed},
		{"long tuple", m{7: [][]int{{1, 2, 3}}}, ErrMalformed, ErrMalformed},
		{"other type", m{1: 5}, ErrMalformed, ErrMalformed},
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
