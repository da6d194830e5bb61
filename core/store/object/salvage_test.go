package object

import (
	"bytes"
	"slices"
	"testing"

	"granary/core/lib/hlc"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// listedRows is a SalvageSource without content. The sort keys of its rows are whole local keys, in order.
type listedRows struct {
	SalvageSource
	rows []replica.Row
}

func (l *listedRows) NextKey(from []byte) []byte {
	for _, r := range l.rows {
		if bytes.Compare(r.Sort, from) >= 0 {
			return r.Sort
		}
	}
	return nil
}

func (l *listedRows) ReadRow(key []byte) SalvagedRow {
	for _, r := range l.rows {
		if bytes.Equal(r.Sort, key) {
			return SalvagedRow{Value: r.Value}
		}
	}
	return SalvagedRow{}
}

func TestSalvagerReconcilesVersions(t *testing.T) {
	at := func(stamp hlc.Stamp, state versionState) version {
		v := version{ID: VersionID{byte(stamp)}, Stamp: stamp, State: state, Versioning: bucket.Versioned}
		if state == stateRemoved {
			v.Amended, v.Pending = replica.Head{Stamp: 9}, true
		}
		return v
	}
	older, newer := at(1, stateComplete), at(2, stateComplete)
	var registry replica.Registry
	tables := RegisterTables(&registry, bucket.RegisterTables(&registry))
	for _, test := range []struct {
		name     string
		object   version
		versions []version
		want     hlc.Stamp
	}{
		{"in agreement", newer, []version{newer, older}, 2},
		{"pending deletion", newer, []version{at(2, stateRemoved), older}, 1},
		{"pending deletion of the only version", newer, []version{at(2, stateRemoved)}, 0},
		{"pending deletion of a marker", at(2, stateMarker), []version{at(2, stateRemoved), older}, 1},
		{"missed write", older, []version{newer, older}, 2},
		{"lost object row", version{}, []version{newer, older}, 2},
		{"lost object row of a marker", version{}, []version{at(2, stateMarker), older}, 0},
		{"lost version row", newer, []version{older}, 2},
	} {
		source := &listedRows{}
		s := tables.NewSalvager(source, bucket.BucketID{1})
		add := func(table replica.TableID, sort []byte, v version) {
			row, err := tables.objects.EncodeRow(s.keys.KeyOf(table, sort), objectRow{Winner: v})
			if source.rows = append(source.rows, row); err != nil {
				t.Fatal(err)
			}
		}
		if test.object.State != 0 {
			add(replica.Object, []byte("k"), test.object)
		}
		for _, v := range test.versions {
			add(replica.Version, v.sortKey("k"), v)
		}
		got := append(slices.Collect(s.Versions(false)), SalvagedVersion{})[0]
		if got.Stamp != test.want || (got.Stale != "") != (test.want != 0 && test.want != test.object.Stamp) {
			t.Errorf("%s: version %d, stale %q, want version %d", test.name, got.Stamp, got.Stale, test.want)
		}
	}
}
