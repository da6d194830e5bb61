package repository

import "testing"

func TestRedactURL(t *testing.T) {
	for location, want := range map[string]string{
		"https://KEY:secret@host/bucket":      "https://xxxxx@host/bucket",
		"https://key:sec/ret@host/bucket":     "https://xxxxx@host/bucket",
		"https://key:/secret@host/bucket":     "https://xxxxx@host/bucket",
		"https://KEY:12/secret@host/bucket":   "https://xxxxx@host/bucket",
		"https://KEY:se@c?r#et@host/bucket":   "https://xxxxx@host/bucket",
		"https://host/bucket?secret=a":        "https://host/bucket?xxxxx",
		"https://host:3900/bucket/anna@paris": "https://host:3900/bucket/anna@paris",
	} {
		if got := RedactURL(location); got != want {
			t.Errorf("RedactURL(%q) = %q, want %q", location, got, want)
		}
		if err := (Destination{Location: location, Key: "key"}).Validate(); (err == nil) != (location == want) {
			t.Errorf("validating %q: %v", location, err)
		}
	}
}
