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
		{"full copies", []copyResult{full, full, missing}, 2, 0},
		{"all fragments", []copyResult{fragment(2, 0), fragment(2, 1), fragment(2, 2)}, 3, 2},
		{"just enough", []copyResult{fragment(2, 0), missing, fragment(2, 2)}, 2, 2},
		{"too few", []copyResult{fragment(2, 0), missing, missing}, 0, 0},
		{"the same twice", []copyResult{fragment(2, 1), fragment(2, 1), missing}, 0, 0},
		{"two codes", []copyResult{fragment(2, 0), fragment(3, 1), fragment(3, 2)}, 0, 0},
		{"one not trimmed", []copyResult{full, fragment(2, 1), fragment(2, 2)}, 3, 2},
		{"a copy and too few fragments", []copyResult{full, fragment(3, 1), missing, missing}, 2, 2},
	} {
		if distinct, needed := countDistinct(tt.copies); distinct != tt.distinct || needed != tt.needed {
			t.Errorf("%s: %d with %d needed, want %d with %d", tt.name, distinct, needed, tt.distinct, tt.needed)
		}
	}
}
