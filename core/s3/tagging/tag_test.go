package tagging

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

func TestCheck(t *testing.T) {
	many := func(n int) string { return strings.Repeat("é", n) }
	for _, tt := range []struct {
		header string
		want   Set
		ok     bool
	}{
		{"", nil, true},
		{"a=b", Set{{"a", "b"}}, true},
		{"a&b=", Set{{"a", ""}, {"b", ""}}, true},
		{"z+1=%C3%A9%3D&A=_.:/=%2B-@", Set{{"z 1", "é="}, {"A", "_.:/=+-@"}}, true},
		{"a=1&A=2", Set{{"a", "1"}, {"A", "2"}}, true},
		{"a=1&a=1", Set{{"a", "1"}, {"a", "1"}}, false},
		{"=b", Set{{"", "b"}}, false},
		{"a=%", nil, false},
		{"a=b*", Set{{"a", "b*"}}, false},
		{"a%0A=b", Set{{"a\n", "b"}}, false},
		{"a=%FF", Set{{"a", "\xff"}}, false},
		{"aws:a=b", Set{{"aws:a", "b"}}, false},
		{many(KeyMax) + "=" + many(ValueMax), Set{{many(KeyMax), many(ValueMax)}}, true},
		{many(KeyMax+1) + "=", Set{{many(KeyMax + 1), ""}}, false},
		{"a=" + many(ValueMax+1), Set{{"a", many(ValueMax + 1)}}, false},
	} {
		set, err := Parse(tt.header)
		if err == nil {
			err = set.Check()
		}
		if (err == nil) != tt.ok || err != nil && !errors.Is(err, ErrInvalid) || !slices.Equal(set, tt.want) {
			t.Errorf("%.40q: %q, %v", tt.header, set, err)
		}
		if again, err := Parse(set.String()); err != nil || !slices.Equal(again, set) {
			t.Errorf("%.40q came back as %q, %v", tt.header, again, err)
		}
	}
}

//fuzz:strangers
func FuzzParse(f *testing.F) {
	f.Add("a=b&c+d=%C3%A9&e")
	f.Fuzz(func(t *testing.T, header string) {
		set, err := Parse(header)
		if err != nil {
			return
		}
		if again, err := Parse(set.String()); err != nil || !slices.Equal(again, set) {
			t.Errorf("%q came back as %q, %v", set, again, err)
		}
	})
}
