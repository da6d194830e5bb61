package verify

import "testing"

// TestCountDistinct checks that only fragments that can be decoded together count as replicas.
func TestCountDistinct(t *testing.T) {
	full, missing := copyResult{State: copyIntact}, copyResult{State: copyMissing}
	fragment := func(k, position int) copyResult { return copyResult{State: copyIntact, Data: k, Position: position} }
	for _, tt := range []struct {
		name             string
		copies           []copyResult
		distinct, needed int
	}{
		{name: "full copies", copies: []copyResult{full, full, missing}, distinct: 2, needed: 0},
		{
			name:     "all fragments",
			copies:   []copyResult{fragment(2, 0), fragment(2, 1), fragment(2, 2)},
			distinct: 3,
			needed:   2,
		},
		{name: "just enough", copies: []copyResult{fragment(2, 0), missing, fragment(2, 2)}, distinct: 2, needed: 2},
		{name: "too few", copies: []copyResult{fragment(2, 0), missing, missing}, distinct: 0, needed: 0},
		{name: "the same twice", copies: []copyResult{fragment(2, 1), fragment(2, 1), missing}, distinct: 0, needed: 0},
		{
			name:     "two codes",
			copies:   []copyResult{fragment(2, 0), fragment(3, 1), fragment(3, 2)},
			distinct: 0,
			needed:   0,
		},
		{name: "one not trimmed", copies: []copyResult{full, fragment(2, 1), fragment(2, 2)}, distinct: 3, needed: 2},
		{
			name:     "a copy and too few fragments",
			copies:   []copyResult{full, fragment(3, 1), missing, missing},
			distinct: 2,
			needed:   2,
		},
	} {
		if distinct, needed := countDistinct(tt.copies); distinct != tt.distinct || needed != tt.needed {
			t.Errorf("%s: %d with %d needed, want %d with %d", tt.name, distinct, needed, tt.distinct, tt.needed)
		}
	}
}
