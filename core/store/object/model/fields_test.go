package model

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"granary/core/store/table/replica"
)

// The constants are read from the source, so that a new one cannot be left out, or bypassed with a bare number.
func TestFieldNumbersMatchTags(t *testing.T) {
	tags := map[string]string{}
	for name, value := range map[string]any{
		"Object":   ObjectRow{},
		"Version":  Version{},
		"Chain":    replica.Chain{},
		"Ballot":   replica.Ballot{},
		"Checksum": storedChecksum{},
		"Upload":   UploadRow{},
		"Part":     PartRow{},
		"Change":   ChangeRow{},
	} {
		for field := range reflect.TypeOf(value).Fields() {
			tags["field"+name+field.Name], _, _ = strings.Cut(field.Tag.Get("cbor"), ",")
		}
	}

	constant := regexp.MustCompile(`\b(field[A-Z]\w+) += (\S+)`)
	bareNumber := regexp.MustCompile(`replica\.Pick\w+\([^()]*,\s+\d+|\{\s*Key: +\d+`)
	files, _ := filepath.Glob("*.go") // the pattern is valid
	checked := 0
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range constant.FindAllStringSubmatch(string(source), -1) {
			checked++
			if name, number := m[1], m[2]; number != tags[name] {
				t.Errorf("%s is %s, but the struct tag has %q", name, number, tags[name])
			}
		}
		if use := bareNumber.Find(source); use != nil {
			t.Errorf("%s: %q has a bare field number; name it in fields.go", file, use)
		}
	}
	if checked == 0 {
		t.Error("found no field numbers")
	}
}
