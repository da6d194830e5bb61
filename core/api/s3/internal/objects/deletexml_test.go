package objects

import (
	"encoding/xml"
	"slices"
	"testing"
	"unicode/utf8"

	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/store/object"
)

//fuzz:others
func FuzzDeleteXML(f *testing.F) {
	f.Add([]byte("<Delete><Quiet>true</Quiet><Object><Key>a</Key></Object></Delete>"))
	f.Add([]byte(`<?xml version="1.0"?>
		<Delete xmlns="x"><Object><Key>&#x61;</Key><VersionId/></Object></Delete>`))
	f.Add([]byte("<Delete><Object>"))
	f.Fuzz(func(t *testing.T, b []byte) {
		l, err := parseDeleteObjects(b)
		if err != nil {
			if f := s3err.From(err, true); f.Status >= 500 && f.Name != "NotImplemented" {
				t.Fatalf("%q: %v", b, err)
			}
			return
		}
		if len(l.objects) == 0 || len(l.objects) > object.DeleteMax {
			t.Fatalf("%d keys", len(l.objects))
		}
		var answer, d s3xml.Writer // d names the objects as a listing does
		answer.OpenRoot("DeleteResult")
		l.writeResult(&answer, make([]deleteResult, len(l.objects)))
		answer.Close("DeleteResult")
		if err := xml.Unmarshal(answer.Buf, new(struct{})); err != nil {
			t.Fatalf("the answer %q: %v", answer.Buf, err)
		}
		d.OpenRoot("Delete")
		for i, o := range l.objects {
			if !utf8.ValidString(o.key) {
				t.Fatalf("key %q", o.key)
			}
			d.Open("Object")
			d.WriteKey("Key", o.key)
			d.WriteKeyIfNotEmpty("VersionId", o.version)
			d.Close("Object")
			l.objects[i].etag = ""
		}
		d.Close("Delete")
		again, err := parseDeleteObjects(d.Buf)
		if err != nil || !slices.Equal(again.objects, l.objects) {
			t.Fatalf("%q came back as %q: %v", l.objects, again.objects, err)
		}
	})
}

// TestKeysBesideControlCharacters checks that the handling of control characters does not alter other keys in
// the same request.
func TestKeysBesideControlCharacters(t *testing.T) {
	for written, want := range map[string]string{
		"<![CDATA[&#1;]]>":                        "&#1;",
		"<![CDATA[&#1;&#37;%41\x01\n]]>&#2;":      "&#1;&#37;%41\x01\n\x02",
		"<!--<![CDATA[-->&#1;<![CDATA[&#1;]]>":    "\x01&#1;",
		"&#37;41</Key></Object><Object><Key>&#1;": "%41",
		"&#x25;</Key></Object><Object><Key>\x01":  "%",
	} {
		l, err := parseDeleteObjects([]byte("<Delete><Object><Key>" + written + "</Key></Object></Delete>"))
		if err != nil || l.objects[0].key != want {
			t.Errorf("%q: %q, %v; want %q", written, l.objects, err, want)
		}
	}
}
