package bucket

import (
	"reflect"
	"testing"

	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
)

// TestEverySettingIsDeclared sets each field of bucketRow in turn, and checks that it survives a merge, counts
// for the row's timestamp, is visible in Bucket, and is restored from a backup unless it is exempt.
func TestEverySettingIsDeclared(t *testing.T) {
	const stamp = hlc.Stamp(7)
	notCopied := map[string]bool{"Versioning": true, "ObjectLock": true, "Trash": true, "PolicyBindings": true}
	notCopied["Owner"] = true // a backup has it in the incarnation
	empty := bucketRow{Incarnation: crdt.LWW[bucketIncarnation]{
		Stamp: 1,
		Value: bucketIncarnation{Live: true, ID: make([]byte, len(BucketID{}))},
	}}
	defaults, _ := empty.toBucket("name", nil)
	for _, field := range reflect.VisibleFields(reflect.TypeFor[bucketRow]()) {
		if field.Name == "Incarnation" || field.Name == "Grants" || field.Name == "SavedAliases" {
			continue
		}
		t.Run(field.Name, func(t *testing.T) {
			row := empty
			register := reflect.ValueOf(&row).Elem().FieldByIndex(field.Index)
			register.FieldByName("Stamp").Set(reflect.ValueOf(stamp))
			setNonZero(register.FieldByName("Value"))

			if !reflect.DeepEqual(empty.Join(row), row) || !reflect.DeepEqual(row.Join(empty), row) {
				t.Error("Join loses the setting: declare it in settings.go")
			}
			if got, want := row.MaxStamp() == stamp, field.Name != "Versioning"; got != want {
				t.Errorf("counts for the row's timestamp: %v, want %v", got, want)
			}
			if b, _ := row.toBucket("name", nil); reflect.DeepEqual(b, defaults) {
				t.Error("bucketRow.toBucket does not copy the setting")
			}
			restored := empty
			row.restoreInto(&restored, stamp)
			got := reflect.ValueOf(restored).FieldByIndex(field.Index).Interface()
			if copied := reflect.DeepEqual(got, register.Interface()); copied == notCopied[field.Name] {
				t.Errorf("copied from a backup: %v, want %v", copied, !copied)
			}
		})
	}
}

// setNonZero gives v an arbitrary value other than its zero value.
func setNonZero(v reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
	case reflect.Struct:
		setNonZero(v.Field(0))
	case reflect.String:
		v.SetString("x")
	case reflect.Bool:
		v.SetBool(true)
	default:
		v.Set(reflect.ValueOf(1).Convert(v.Type()))
	}
}
