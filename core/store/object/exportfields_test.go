package object

import (
	"reflect"
	"testing"

	"granary/core/store/bucket"
	"granary/core/store/object/model"
)

// notExported gives the reason why a backup can do without a field of a stored version.
var notExported = map[string]string{
	"EncryptedSums":   "SSE-C objects are left out",
	"Inline":          "storage",
	"BlockSize":       "storage",
	"Coded":           "storage",
	"Upload":          "storage",
	"Began":           "storage",
	"RequestID":       "describes a request",
	"Cause":           "describes a request",
	"FormerTags":      "describes a request",
	"Bypass":          "describes a request",
	"SourceAmended":   "protocol state",
	"SourceHasBallot": "protocol state",
	"Pending":         "protocol state",
	"LockChanged":     "protocol state",
	"StampHistory":    "not stored",
}

// setNonzero changes all parts of a value that is zero.
func setNonzero(v reflect.Value) {
	switch {
	case !v.CanSet():
	case v.CanInt():
		v.SetInt(1)
	case v.CanUint():
		v.SetUint(1)
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.Kind() == reflect.String:
		v.SetString("a")
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 2, 2))
	case v.Kind() == reflect.Array:
		setNonzero(v.Index(0))
	case v.Kind() == reflect.Struct:
		for _, field := range v.Fields() {
			setNonzero(field)
		}
	}
}

func TestEveryFieldIsExportedOrLeftOut(t *testing.T) {
	var full model.Version
	setNonzero(reflect.ValueOf(&full).Elem())
	full.State, full.Versioning = model.StateMarker, bucket.Versioned
	for field := range reflect.TypeFor[model.Version]().Fields() {
		without := full
		reflect.ValueOf(&without).Elem().FieldByIndex(field.Index).SetZero()
		isExported := !reflect.DeepEqual(exportVersion("k", full), exportVersion("k", without))
		if isExported == (notExported[field.Name] != "") {
			t.Errorf("Version.%s must be either in backups or in notExported", field.Name)
		}
	}
}
