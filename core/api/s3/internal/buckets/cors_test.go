package buckets

import (
	"reflect"
	"testing"

	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
)

//fuzz:others
func FuzzCORSXML(f *testing.F) {
	f.Add([]byte("<CORSConfiguration><CORSRule><ID>a</ID><AllowedOrigin>https://*.example</AllowedOrigin>" +
		"<AllowedMethod>GET</AllowedMethod><AllowedHeader>*</AllowedHeader>" +
		"<ExposeHeader>ETag</ExposeHeader><MaxAgeSeconds>600</MaxAgeSeconds></CORSRule></CORSConfiguration>"))
	f.Add([]byte("<CORSConfiguration><CORSRule><MaxAgeSeconds>x</MaxAgeSeconds></CORSRule>" +
		"</CORSConfiguration>"))
	f.Fuzz(func(t *testing.T, b []byte) {
		rules, err := parseCORS(b)
		if err != nil {
			f := s3err.From(err, true)
			if (f.Status >= 500 && f.Name != "NotImplemented") || len(f.ClientMessage()) > 4096 {
				t.Fatalf("%q: %v", b, err)
			}
			return
		}
		if err := rules.Check(); err != nil {
			t.Fatalf("%q is let in: %v", b, err)
		}
		var d s3xml.Writer
		d.OpenRoot("CORSConfiguration")
		writeCORS(&d, rules)
		d.Close("CORSConfiguration")
		again, err := parseCORS(d.Buf)
		if err != nil || !reflect.DeepEqual(rules, again) {
			t.Fatalf("%+v came back as %+v, %v", rules, again, err)
		}
	})
}
