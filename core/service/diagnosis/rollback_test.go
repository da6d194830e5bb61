package diagnosis

import (
	"slices"
	"strings"
	"testing"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/service/pause"
)

func TestDescribeEffects(t *testing.T) {
	tests := []struct {
		effects []pause.Effect
		want    string // the end of the text
	}{
		{nil, "confirming would delete or overwrite no object today"},
		{[]pause.Effect{{Bucket: "a", Objects: 2, Uploads: 1, Changes: 3}}, "in bucket a, confirming would delete 2 " +
			"expired objects and 1 expired upload, and overwrite up to 3 objects at its destination"},
		{[]pause.Effect{{Bucket: "a", Incomplete: true}}, "more, because 1 bucket could not be examined in full"},
		{slices.Repeat([]pause.Effect{{Bucket: "a", Versions: 1}}, effectsMax+2), "also affect 2 other buckets"},
	}
	for _, test := range tests {
		if got := describeEffects(test.effects); !strings.HasSuffix(got, test.want) {
			t.Errorf("%+v: got %q, want it to end in %q", test.effects, got, test.want)
		}
	}
}

// Fragments remain until the migration that removes a code has finished.
func TestCodedMergeCaveat(t *testing.T) {
	plain := &layout.Version{Params: layout.Params{Replicas: 3}}
	coded := &layout.Version{Params: layout.Params{Replicas: 3, Data: 2}}
	for _, c := range []membership.Status{{Layout: plain}, {Layout: coded}, {Layout: plain, Before: coded}} {
		text := CodedMergeCaveat(c)
		if want := c.Layout == coded || c.Before == coded; strings.Contains(text, "verify --full") != want {
			t.Errorf("layout %+v after %+v: %q", c.Layout, c.Before, text)
		}
	}
}
