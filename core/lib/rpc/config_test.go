package rpc

import (
	"reflect"
	"strings"
	"testing"
)

// TestValidateNamesFields checks that an invalid value is reported under the name of its field.
func TestValidateNamesFields(t *testing.T) {
	check := func(name string, value int64) {
		c := DefaultConfig()
		reflect.ValueOf(&c).Elem().FieldByName(name).SetInt(value)
		if err := c.Validate(); err == nil || !strings.Contains(err.Error(), "rpc config: "+name+" is ") {
			t.Errorf("%s = %d: got %v, want an error that names the field", name, value, err)
		}
	}
	for _, f := range reflect.VisibleFields(reflect.TypeFor[Config]()) {
		if reflect.Zero(f.Type).CanInt() {
			check(f.Name, -1)
		}
	}
	check("MetaWindowBytes", windowMax+1)
	check("BulkWindowBytes", windowMax+1)
}
