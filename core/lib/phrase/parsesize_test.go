package phrase

import (
	"strings"
	"testing"
)

func TestParseSize(t *testing.T) {
	for text, want := range map[string]int64{
		"0":                   0,
		"010":                 10,
		"7B":                  7,
		"10 bytes":            10,
		"010k":                1e4,
		"500g":                5e11,
		"10gb":                1e10,
		" 10 mb ":             1e7,
		"10\u00a0GB":          1e10,
		"10gib":               10 << 30,
		"1.5T":                15e11,
		".5G":                 5e8,
		"0.5Mi":               1 << 19,
		"1.0001K":             1000,
		"3 GBytes":            3e9,
		"9223372036854775807": 1<<63 - 1,
	} {
		if got, err := ParseSize(text); got != want || err != nil {
			t.Errorf("ParseSize(%q) = %d, %v, want %d", text, got, err, want)
		}
	}
	for text, want := range map[string]string{
		"":                    "not a number",
		"GB":                  "not a number",
		"-1":                  "not a number",
		"1 000":               "not a number",
		"1.":                  "not a number",
		"1,5 GB":              "comma",
		"10 Gbit":             `unknown unit "Gbit"`,
		"1e3":                 `unknown unit "e3"`,
		"5 iB":                `unknown unit "iB"`,
		"1.5":                 "whole number",
		"9223372036854775808": "too large",
		"8192Pi":              "too large",
	} {
		if got, err := ParseSize(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("ParseSize(%q) = %d, %v, want an error with %q", text, got, err, want)
		}
	}
}
