package contentapi

import (
	"reflect"
	"strings"
	"testing"
)

// savedLine is a version as backups hold it. It must stay readable.
const savedLine = `{"key":"k","id":"null","write":"000102030405060708090a0b0c0d0e0f","size":3,"etag":"ab-1",` +
	`"modified":"2020-01-01T00:00:00Z","written":"2026-01-01T00:00:00.123Z","renamed":true,` +
	`"former":[{"key":"j","modified":"2019-01-01T00:00:00Z"}],"headers":[{"name":"X-Amz-Acl","value":"public-read"}],` +
	`"checksums":[{"algorithm":"CRC32","value":"AAAAAA==-1","type":"COMPOSITE"}],` +
	`"parts":[{"number":2,"size":3,"checksum":"AAAAAA=="}],` +
	`"lock":{"mode":"COMPLIANCE","until":"2030-01-01T00:00:00.456Z","legal_hold":true,"hold_released":true}}` + "\n"

// reencode converts a line to the form of the store and back.
func reencode(line string) (string, error) {
	v, _, err := DecodeLine(strings.NewReader(line))
	if err != nil {
		return "", err
	}
	stored, err := v.parse()
	if err != nil {
		return "", err
	}
	encoded, err := describeVersion(stored).EncodeLine()
	return string(encoded), err
}

func TestRecordHasEveryField(t *testing.T) {
	if got, err := reencode(savedLine); got != savedLine {
		t.Fatalf("got %s (%v), want %s", got, err, savedLine)
	}

	// Only these fields of the store's form may remain zero. They repeat other fields, or belong to one cluster.
	const leftOut = " Checksum ChecksumType Class ID Latest Written Amendment Original Former.Name Parts.Owner " +
		"Parts.BlockSize Lock.ComplianceEnd Lost "
	v, _, _ := DecodeLine(strings.NewReader(savedLine))
	v.Marker = true
	stored, _ := v.parse() // no valid version has all fields
	var check func(prefix string, parent reflect.Value)
	check = func(prefix string, parent reflect.Value) {
		for field, value := range parent.Fields() {
			switch name := prefix + field.Name; {
			case !field.IsExported(), strings.Contains(leftOut, " "+name+" "):
			case value.IsZero():
				t.Errorf("%s is neither restored nor listed as left out", name)
			case field.Anonymous:
				check(prefix, value)
			case value.Kind() == reflect.Struct:
				check(name+".", value)
			case value.Kind() == reflect.Slice && value.Index(0).Kind() == reflect.Struct:
				check(name+".", value.Index(0))
			}
		}
	}
	check("", reflect.ValueOf(stored))
}

// Whatever is restored can be backed up and restored again.
//
//fuzz:others
func FuzzVersion(f *testing.F) {
	f.Add(savedLine)
	f.Fuzz(func(t *testing.T, line string) {
		first, err := reencode(line)
		if err != nil {
			return
		}
		if second, err := reencode(first); second != first {
			t.Errorf("%s has become %s (%v)", first, second, err)
		}
	})
}
