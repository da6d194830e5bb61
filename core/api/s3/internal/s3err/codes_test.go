package s3err

import (
	"slices"
	"strings"
	"testing"
)

func TestCodes(t *testing.T) {
	for _, k := range errorKinds {
		if CodeByName[k.code] == nil {
			t.Errorf("kind %v has the unknown code %s", k.kind, k.code)
		}
	}
	if !slices.IsSortedFunc(codes, func(a, b Code) int { return strings.Compare(a.Name, b.Name) }) {
		t.Error("codes are not sorted")
	}
}
