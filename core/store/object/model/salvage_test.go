package model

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
	at := func(stamp hlc.Stamp, state versionState) Version {
		v := Version{ID: VersionID{byte(stamp)}, Stamp: stamp, State: state, Versioning: bucket.Versioned}
		if state == StateRemoved {
			v.Amended, v.Pending = replica.Head{Stamp: 9}, true
		}
		return v
	}
	older, newer := at(1, StateComplete), at(2, StateComplete)
	var registry replica.Registry
	tables := RegisterTables(&registry, bucket.RegisterTables(&registry))
	for _, test := range []struct {
		name     string
		object   Version
		versions []Version
		want     hlc.Stamp
	}{
		{name: "in agreement", object: newer, versions: []Version{newer, older}, want: 2},
		{name: "pending deletion", object: newer, versions: []Version{at(2, StateRemoved), older}, want: 1},
		{
			name:     "pending deletion of the only version",
			object:   newer,
			versions: []Version{at(2, StateRemoved)},
			want:     0,
		},
		{
			name:     "pending deletion of a marker",
			object:   at(2, StateMarker),
			versions: []Version{at(2, StateRemoved), older},
			want:     1,
		},
		{name: "missed write", object: older, versions: []Version{newer, older}, want: 2},
		{name: "lost object row", object: Version{}, versions: []Version{newer, older}, want: 2},
		{
			name:     "lost object row of a marker",
			object:   Version{},
			versions: []Version{at(2, StateMarker), older},
			want:     0,
		},
		{name: "lost version row", object: newer, versions: []Version{older}, want: 2},
	} {
		source := &listedRows{}
		s := tables.NewSalvager(source, bucket.BucketID{1})
		add := func(table replica.TableID, sort []byte, v Version) {
			row, err := tables.Objects.EncodeRow(s.keys.KeyOf(table, sort), ObjectRow{Winner: v})
			if source.rows = append(source.rows, row); err != nil {
				t.Fatal(err)
			}
		}
		if test.object.State != 0 {
			add(replica.Object, []byte("k"), test.object)
		}
		for _, v := range test.versions {
			add(replica.Version, v.SortKey("k"), v)
		}
		got := append(slices.Collect(s.Versions(false)), SalvagedVersion{})[0]
		if got.Stamp != test.want || (got.Stale != "") != (test.want != 0 && test.want != test.object.Stamp) {
			t.Errorf("%s: version %d, stale %q, want version %d", test.name, got.Stamp, got.Stale, test.want)
		}
	}
}
