package request

import (
	"testing"

	"granary/core/lib/codec"
	"granary/core/s3/auth"
	"granary/core/store/object"
)

// The object store has a number for every header and checksum algorithm that this package accepts.
func TestAcceptedNamesCanBeStored(t *testing.T) {
	var values []any
	for _, name := range storedHeaderNames {
		values = append(values, object.Header{Name: name})
	}
	for a := range auth.Algorithms {
		values = append(values, object.Checksum{Algo: a.String(), Type: auth.FullObject.String()},
			object.Checksum{Algo: a.String(), Type: auth.Composite.String()})
	}
	if _, err := codec.Marshal(values); err != nil {
		t.Error(err)
	}
}
