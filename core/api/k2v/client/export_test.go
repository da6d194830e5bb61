package client

import (
	"strings"
	"testing"
)

const exportedItem = `{"pk":"p","sk":"s","values":["YQ==",""]}` + "\n"

// TestReadExport checks that only a complete, well-formed export is accepted.
func TestReadExport(t *testing.T) {
	for _, c := range []struct{ text, want string }{
		{exportedItem + `{"items":1}`, ""},
		{`{"items":0}` + "\n", ""},
		{"", "incomplete"},
		{exportedItem, "incomplete"},
		{exportedItem[:20], "line 1"},
		{exportedItem + `{"items":2}`, "should have 2 items"},
		{`{"items":0}` + "\n" + exportedItem, "after the end"},
		{`{"items":0} {"items":0}`, "after the end"},
		{`{"pk":"p","sk":"s","values":[null]}`, "expected an item"},
		{`{"pk":"p","sk":"s","v":"YQ=="}`, "unknown field"},
		{`{}`, "expected an item"},
	} {
		err := ReadExport(strings.NewReader(c.text), func(Entry) error { return nil })
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: error %v, want %q", c.text, err, c.want)
		}
	}
}

// FuzzReadExport checks that no export yields an entry that would delete an item or that lacks a key.
//
//fuzz:others
func FuzzReadExport(f *testing.F) {
	f.Add(exportedItem + `{"items":1}`)
	f.Fuzz(func(t *testing.T, text string) {
		_ = ReadExport(strings.NewReader(text), func(e Entry) error {
			if e.PK == "" || e.SK == "" || len(Item{Values: e.Values}.LiveValues()) == 0 {
				t.Errorf("entry %+v", e)
			}
			return nil
		})
	})
}
