package client

import (
	"strings"
	"testing"
)

const exportedItem = `{"pk":"p","sk":"s","values":["YQ==",""]}` + "\n"

// TestReadExport checks that only a complete, well-formed export is accepted.
func TestReadExport(t *testing.T) {
	for _, c := range []struct{ text, want string }{
		{text: exportedItem + `{"items":1}`},
		{text: `{"items":0}` + "\n"},
		{want: "incomplete"},
		{text: exportedItem, want: "incomplete"},
		{text: exportedItem[:20], want: "line 1"},
		{text: exportedItem + `{"items":2}`, want: "should have 2 items"},
		{text: `{"items":0}` + "\n" + exportedItem, want: "after the end"},
		{text: `{"items":0} {"items":0}`, want: "after the end"},
		{text: `{"pk":"p","sk":"s","values":[null]}`, want: "expected an item"},
		{text: `{"pk":"p","sk":"s","v":"YQ=="}`, want: "unknown field"},
		{text: `{}`, want: "expected an item"},
	} {
		err := ReadExport(strings.NewReader(c.text), func(Entry) error { return nil })
		if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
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
