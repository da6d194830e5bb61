package model

import "testing"

func TestFormerVersionsAreBounded(t *testing.T) {
	const day = 24 * 60 * 60
	for _, c := range []struct {
		name     string
		modified []int64 // of the versions at the keys a, b, c, ...
		want     string
	}{
		{"few renames", []int64{1, 2, 3}, "abc"},
		{"a burst in one second", []int64{1, 1, 1, 1, 1, 1, 1, 1}, "abch"},
		{"a burst after a lasting name", []int64{1, 2, day, day + 9, day + 19, day + 30, day + 42}, "befg"},
		{"names older than the trash", []int64{day, 100 * day, 200 * day, 300 * day, 301 * day, 302 * day}, "cdef"},
	} {
		var v Version
		for i, modified := range c.modified {
			v.Modified = modified
			v.Former = v.FormerVersionsOfCopy(Key(rune('a' + i)))
		}
		got := ""
		for _, former := range v.Former {
			got += string(former.Key)
		}
		if got != c.want {
			t.Errorf("%s: the former keys are %q, want %q", c.name, got, c.want)
		}
	}
}
