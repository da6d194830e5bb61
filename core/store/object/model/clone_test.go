package model

import (
	"reflect"
	"testing"

	"granary/core/store/block"
	"granary/core/store/table/replica"
)

// TestCloneSharesOnlyParts fails if Version gains a stored slice or pointer that clone does not copy.
func TestCloneSharesOnlyParts(t *testing.T) {
	for _, field := range reflect.VisibleFields(reflect.TypeFor[Version]()) {
		var row ObjectRow
		value := reflect.ValueOf(&row.Winner).Elem().FieldByIndex(field.Index)
		switch {
		case value.Kind() == reflect.Slice:
			value.Set(reflect.MakeSlice(field.Type, 1, 1))
		case value.Kind() == reflect.Pointer && field.Tag.Get("cbor") != "-":
			value.Set(reflect.New(field.Type.Elem()))
		default:
			continue
		}

		clone := row.clone()
		if !reflect.DeepEqual(clone, row) {
			t.Errorf("the clone has a different %s", field.Name)
		}
		isShared := reflect.ValueOf(clone.Winner).FieldByIndex(field.Index).Pointer() == value.Pointer()
		if isShared != (field.Name == "Parts") {
			t.Errorf("the clone shares %s: %v", field.Name, isShared)
		}
	}
}

// TestManyPartsAreDecodedOnce checks that reading a large row again costs no allocation for each part, and that neither
// a similar row nor a change to an earlier result affects what is read.
func TestManyPartsAreDecodedOnce(t *testing.T) {
	rows := RegisterTables(new(replica.Registry), nil)
	const parts = 2000
	for _, table := range []replica.Table[ObjectRow]{rows.Objects, rows.Versions} {
		for _, lastSize := range []int64{1, 2} {
			want := ObjectRow{Winner: Version{State: StateComplete, Multipart: true}}
			for number := range parts {
				part := Part{Number: number + 1, Owner: block.Owner{1}, Size: 5 << 20, Sum: make([]byte, 32)}
				want.Winner.Parts = append(want.Winner.Parts, part)
			}
			want.Winner.Parts[parts-1].Size = lastSize
			row, err := table.EncodeRow([]byte("key"), want)
			if err != nil {
				t.Fatal(err)
			}

			for read := range 3 {
				got, err := table.Decode(row.Value)
				if err != nil || !reflect.DeepEqual(got, want) {
					t.Fatalf("read %d returned a different row; error: %v", read, err)
				}
				got.Winner.ExtractPartSums()
			}
			if n := testing.AllocsPerRun(5, func() { _, _ = table.Decode(row.Value) }); n > parts/10 {
				t.Errorf("decoding %d parts again takes %v allocations", parts, n)
			}
		}
	}
}
