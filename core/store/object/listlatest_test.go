package object

import (
	"testing"

	"granary/core/store/object/model"
)

// A listing shows one latest version of a key, even if it pauses among the key's deleted versions while a new version
// is written.
func TestLatestVersionAfterEmptyPages(t *testing.T) {
	for _, listedBefore := range []bool{false, true} {
		q := VersionsQuery{Max: 10}
		if listedBefore {
			q.KeyMarker, q.VersionMarker = "k", "listed"
		}
		for _, order := range []model.VersionOrder{{9}, {8}} {
			empty := q.buildPage(nil, &versionsEnd{key: "k", order: order}, "newer")
			q.KeyMarker, q.VersionMarker = empty.NextKey, empty.NextVersion
		}
		marker := listedVersion{key: "k", Version: model.Version{State: model.StateMarker}}
		got := q.buildPage([]listedVersion{marker, marker}, nil, "newer").Versions
		if got[0].Latest == listedBefore || got[1].Latest {
			t.Errorf("a version was listed before: %v; then %+v", listedBefore, got)
		}
	}
}
