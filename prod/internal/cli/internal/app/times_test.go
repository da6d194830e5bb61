package app

import (
	"strings"
	"testing"
	"time"

	"granary/core/lib/phrase"
)

func TestParsePastTime(t *testing.T) {
	now := time.Date(2026, 12, 27, 1, 30, 0, 0, time.FixedZone("east", 3*3600)) // still the 26th in UTC
	for text, want := range map[string]string{
		"now":                       "2026-12-26 22:30:00",
		"today":                     "2026-12-26 00:00:00",
		"yesterday":                 "2026-12-25 00:00:00",
		"90m":                       "2026-12-26 21:00:00",
		"1.5h":                      "2026-12-26 21:00:00",
		"1d":                        "2026-12-25 22:30:00",
		"1d12h":                     "2026-12-25 10:30:00",
		"2 weeks 1 day ago":         "2026-12-11 22:30:00",
		"2 Hrs 30 mins":             "2026-12-26 20:00:00",
		"7D":                        "2026-12-19 22:30:00",
		"2026-2-8":                  "2026-02-08 00:00:00",
		"2026/2/8 9:05":             "2026-02-08 09:05:00",
		"8 feb 2026":                "2026-02-08 00:00:00",
		"February 8, 2026":          "2026-02-08 00:00:00",
		"2026-12-24T14:30:05.250Z":  "2026-12-24 14:30:05",
		"1y":                        "2025-12-26 22:30:00",
		"2026-12-24":                "2026-12-24 00:00:00",
		"2026-12-24 14:30":          "2026-12-24 14:30:00",
		"2026-12-24 14:30:05 UTC":   "2026-12-24 14:30:05",
		"2026-12-24T14:30:05Z":      "2026-12-24 14:30:05",
		"2026-12-24T14:30:05+01:00": "2026-12-24 13:30:05",

		"":           "",
		"5":          "",
		"-1d":        "",
		"1M":         "",
		"1 month":    "",
		"1d5":        "",
		"2026-13-01": "",
		"200y200y":   "",
	} {
		at, err := ParsePastTime(text, now)
		if got := at.UTC().Format(time.DateTime); (err != nil) != (want == "") || (err == nil && got != want) {
			t.Errorf("%q: %s, %v; want %q", text, got, err, want)
		}
	}
}

func TestUpperTimeLimitIncludesTheDay(t *testing.T) {
	now := time.Date(2026, 12, 27, 0, 0, 0, 0, time.UTC)
	for text, want := range map[string]string{
		"2026-12-24":       "2026-12-24 23:59:59",
		"2026-12-24 UTC":   "2026-12-24 23:59:59",
		"2026-2-8":         "2026-02-08 23:59:59",
		"today":            "2026-12-27 23:59:59",
		"yesterday":        "2026-12-26 23:59:59",
		"2026-12-24 00:00": "2026-12-24 00:00:00",
		"1d":               "2026-12-26 00:00:00",
	} {
		at, err := ParseUpperTimeLimit(text, now)
		if got := at.Format(time.DateTime); err != nil || got != want {
			t.Errorf("%q: %s, %v; want %q", text, got, err, want)
		}
	}
}

// FuzzParseDuration checks that a duration is never negative, and that it agrees with the standard library
// wherever both accept it.
//
//fuzz:others
func FuzzParseDuration(f *testing.F) {
	for _, text := range []string{"1h30m", "1.5s", "292y", "2 days", "99999999999999999999h"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := phrase.ParseDuration(text)
		want, stdErr := time.ParseDuration(text)
		if got < 0 || (err == nil && stdErr == nil && (got-want).Abs() > time.Duration(len(text))*time.Millisecond) {
			t.Errorf("%q: %v, want %v", text, got, want)
		}
	})
}

// TestTimeFlagsStateWhyTheyRefuse checks the messages for values that are well-formed but out of range.
func TestTimeFlagsStateWhyTheyRefuse(t *testing.T) {
	for _, c := range []struct {
		parse      func([]byte) error
		text, want string
	}{
		{parse: new(Days).UnmarshalText, text: "300y", want: "the longest duration is 292 years"},
		{parse: new(Days).UnmarshalText, text: "36h", want: "expected whole days"},
		{parse: new(Expiry).UnmarshalText, text: "2099-2-30", want: "day out of range"},
		{parse: new(Expiry).UnmarshalText, text: "2099-13-01", want: "month out of range"},
		{parse: new(Expiry).UnmarshalText, text: "2099-1-1 25:00", want: "hour out of range"},
		{parse: new(Expiry).UnmarshalText, text: "8/2/2099", want: "expected a date such as 2026-12-26"},
		{parse: new(Expiry).UnmarshalText, text: "8.2.2099", want: "expected a date such as 2026-12-26"},
		{parse: new(Expiry).UnmarshalText, text: "6 months", want: `unknown unit "months"`},
		{parse: new(Expiry).UnmarshalText, text: "6M", want: `unknown unit "M"`},
		{parse: new(Expiry).UnmarshalText, text: "0", want: "not in the future"},
		{parse: new(Expiry).UnmarshalText, text: "0s", want: "not in the future"},
	} {
		if err := c.parse([]byte(c.text)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.text, err, c.want)
		}
	}
}
