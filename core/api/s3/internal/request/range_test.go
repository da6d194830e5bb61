package request

import (
	"strconv"
	"testing"

	"pgregory.net/rapid"
)

//fuzz:strangers
func FuzzRange(f *testing.F) {
	for _, s := range []string{"bytes=0-1", "bytes=-5", "bytes=5-", "bytes=9223372036854775808-",
		"bytes=0-1,2-3", "x"} {
		f.Add(s, int64(10))
	}
	f.Fuzz(func(t *testing.T, value string, size int64) {
		if size < 0 {
			return
		}
		e, err := ParseRange(value).resolveForSize(size)
		if err == nil && (e.Off < 0 || e.Length < 0 || e.Off+e.Length > size || (e.Partial && e.Length == 0)) {
			t.Fatalf("%q of %d bytes: %+v", value, size, e)
		}
	})
}

// TestResolveRange compares the extent of a range with counting bytes one by one.
func TestResolveRange(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		size := rapid.Int64Range(0, 20).Draw(t, "size")
		first, last := rapid.Int64Range(0, 25).Draw(t, "first"), rapid.Int64Range(0, 25).Draw(t, "last")
		form := rapid.IntRange(0, 2).Draw(t, "form")
		value := [...]string{strconv.FormatInt(first, 10) + "-" + strconv.FormatInt(last, 10),
			strconv.FormatInt(first, 10) + "-", "-" + strconv.FormatInt(last, 10)}[form]
		var want []int64
		for i := range size {
			in := i >= first && (form == 1 || i <= last)
			if form == 2 {
				in = i >= size-last
			}
			if in {
				want = append(want, i)
			}
		}
		s := ParseRange("bytes=" + value)
		if form == 0 && first > last {
			if s.Ranged {
				t.Fatalf("%s was taken", value)
			}
			return
		}
		e, err := s.resolveForSize(size)
		if size == 0 && form == 2 && last > 0 { // S3 answers with all of it, which is nothing
			if err != nil || e.Length != 0 || e.Partial {
				t.Fatalf("%s of 0: %+v, %v", value, e, err)
			}
			return
		}
		if (err != nil) != (len(want) == 0) {
			t.Fatalf("%s of %d: error %v, want %v", value, size, err, want)
		}
		if err == nil && (e.Off != want[0] || e.Length != int64(len(want)) || !e.Partial) {
			t.Fatalf("%s of %d: %+v, want %v", value, size, e, want)
		}
	})
}
