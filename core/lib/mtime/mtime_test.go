package mtime

import (
	"math"
	"strconv"
	"testing"
	"time"
)

func TestParse(t *testing.T) {
	for _, c := range []struct{ value, want string }{
		{value: "1560600000", want: "2019-06-15T12:00:00Z"},
		{value: "1560600000.25", want: "2019-06-15T12:00:00.25Z"},
		{value: "1560600000.1234567899", want: "2019-06-15T12:00:00.123456789Z"},
		{value: "0", want: "1970-01-01T00:00:00Z"},
		{value: "-0.5", want: "1969-12-31T23:59:59.5Z"},
		{value: ""}, {value: "."}, {value: "1e9"}, {value: "1.2.3"}, {value: "1,2"}, {value: "1560600000000"},
		{value: "2019-06-15T12:00:00Z"},
	} {
		got, ok := Parse(c.value)
		if ok != (c.want != "") || (ok && got.Format(time.RFC3339Nano) != c.want) {
			t.Errorf("Parse(%q) = %v, %v; want %q", c.value, got, ok, c.want)
		}
	}
}

// FuzzParse compares Parse with a parser of floating-point numbers.
//
//fuzz:strangers
func FuzzParse(f *testing.F) {
	f.Add("1560600000.25")
	f.Add("-.5")
	f.Fuzz(func(t *testing.T, value string) {
		got, ok := Parse(value)
		want, err := strconv.ParseFloat(value, 64)
		if ok && (err != nil || math.Abs(float64(got.UnixNano())/1e9-want) > 1e-5) {
			t.Errorf("Parse(%q) = %v, want %f seconds: %v", value, got, want, err)
		}
	})
}
