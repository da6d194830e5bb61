package checker

import (
	"slices"
	"testing"
	"time"

	"granary/sim/model"
)

// placeWithTwoVersions returns the history of a place in which "v2" has replaced "v1", followed by more.
func placeWithTwoVersions(more ...*Operation) *History {
	return &History{
		Day:       time.Minute,
		Faultless: true,
		Ops: append([]*Operation{
			requestOf(0, 1, model.CreateBucket, model.Settings{Place: true}),
			writeOf(20, 21, "v1", "a"), writeOf(22, 23, "v2", "b")}, more...),
	}
}

func TestTrash(t *testing.T) {
	v1, v2 := versionOf("v1", "a"), versionOf("v2", "b")
	deletion := span(50, 51, model.Request{Kind: model.DeleteObject, VersionID: "v1"}, model.Response{})
	restore := span(50, 51, model.Request{Kind: model.RestoreFromTrash, VersionID: "v1"}, model.Response{})
	empty := requestOf(50, 51, model.EmptyTrash, model.Settings{})
	empty.Key = ""
	rename := span(50, 51, model.Request{Kind: model.MoveObject, Source: "f/k"},
		model.Response{Version: versionOf("v3", "b")})
	rename.Key = "f/new"
	marker := model.Version{ID: "m", Marker: true}
	for _, c := range []struct {
		name  string
		legal bool
		ops   []*Operation
	}{
		{"version deleted by a key", false, []*Operation{deletion}},
		{"version deleted without a trash", true,
			[]*Operation{requestOf(30, 31, model.SetTrash, model.Settings{}), deletion}},
		{"versioning suspended", false,
			[]*Operation{requestOf(30, 31, model.PutVersioning, model.Settings{Versioning: model.Suspended})}},
		{"emptied", true, []*Operation{empty, listingAtRest(90, v2)}},
		{"not emptied", false, []*Operation{empty, listingAtRest(90, v2, v1)}},
		{"current version emptied", false, []*Operation{empty, readOf(60, "", "")}},
		{"restored", true, []*Operation{restore, listingAtRest(90, versionOf("v3", "a"), v2)}},
		{"restored version kept", false, []*Operation{restore, listingAtRest(90, versionOf("v3", "a"), v2, v1)}},
		{"renamed", true, []*Operation{rename, listingAtRest(90, marker, v1)}},
		{"renamed version kept", false, []*Operation{rename, listingAtRest(90, marker, v2, v1)}},
		{"expired", true, []*Operation{listingAtRest(31*60, v2)}},
		{"expired early", false, []*Operation{listingAtRest(29*60, v2)}},
	} {
		if r := Check(placeWithTwoVersions(c.ops...)); (len(r.Violations) == 0) != c.legal || r.Undecided > 0 {
			t.Errorf("%s: %+v, want legal: %v", c.name, r, c.legal)
		}
	}
}

func TestTrashIsNotHeld(t *testing.T) {
	if got, want := placeWithTwoVersions().Held(), []HeldVersion{{"b", "f/k", "v2", "b"}}; !slices.Equal(got, want) {
		t.Errorf("held: %v, want %v", got, want)
	}
}
