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
		{header: "", want: nil, ok: true},
		{header: "a=b", want: Set{{"a", "b"}}, ok: true},
		{header: "a&b=", want: Set{{"a", ""}, {"b", ""}}, ok: true},
		{header: "z+1=%C3%A9%3D&A=_.:/=%2B-@", want: Set{{"z 1", "é="}, {"A", "_.:/=+-@"}}, ok: true},
		{header: "a=1&A=2", want: Set{{"a", "1"}, {"A", "2"}}, ok: true},
		{header: "a=1&a=1", want: Set{{"a", "1"}, {"a", "1"}}, ok: false},
		{header: "=b", want: Set{{"", "b"}}, ok: false},
		{header: "a=%", want: nil, ok: false},
		{header: "a=b*", want: Set{{"a", "b*"}}, ok: false},
		{header: "a%0A=b", want: Set{{"a\n", "b"}}, ok: false},
		{header: "a=%FF", want: Set{{"a", "\xff"}}, ok: false},
		{header: "aws:a=b", want: Set{{"aws:a", "b"}}, ok: false},
		{header: many(KeyMax) + "=" + many(ValueMax), want: Set{{many(KeyMax), many(ValueMax)}}, ok: true},
		{header: many(KeyMax+1) + "=", want: Set{{many(KeyMax + 1), ""}}, ok: false},
		{header: "a=" + many(ValueMax+1), want: Set{{"a", many(ValueMax + 1)}}, ok: false},
	} {
		set, err := Parse(tt.header)
		if err == nil {
			err = set.Check()
		}
		if (err == nil) != tt.ok || (err != nil && !errors.Is(err, ErrInvalid)) || !slices.Equal(set, tt.want) {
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
