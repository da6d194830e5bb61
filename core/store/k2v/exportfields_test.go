package k2v

import (
	"reflect"
	"slices"
	"testing"

	"granary/core/lib/crdt"
)

func TestEveryFieldIsExportedOrLeftOut(t *testing.T) {
	exported := []string{"itemRow.PK", "itemRow.State", "DVVSValue.Deleted", "DVVSValue.Bytes"}
	// These only order and identify writes.
	leftOut := []string{"itemRow.Last", "itemRow.Decided", "DVVSValue.ID", "DVVSValue.Time", "DVVSValue.Retried"}
	for _, typ := range []reflect.Type{reflect.TypeFor[itemRow](), reflect.TypeFor[crdt.DVVSValue]()} {
		for field := range typ.Fields() {
			name := typ.Name() + "." + field.Name
			if field.IsExported() && !slices.Contains(exported, name) && !slices.Contains(leftOut, name) {
				t.Errorf("%s is new: add it to backups, or list it as left out", name)
			}
		}
	}
}
