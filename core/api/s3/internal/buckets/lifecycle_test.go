package buckets

import (
	"reflect"
	"strings"
	"testing"

	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
)

const wholeLifecycle = `<LifecycleConfiguration xmlns="` + s3xml.Namespace + `">` +
	`<Rule><ID>logs &amp; more</ID><Filter><And><Prefix>log/</Prefix>` +
	`<Tag><Key>a</Key><Value>1</Value></Tag>` +
	`<ObjectSizeGreaterThan>0</ObjectSizeGreaterThan><ObjectSizeLessThan>1000</ObjectSizeLessThan></And>` +
	`</Filter><Status>Enabled</Status><Expiration><Days>30</Days></Expiration></Rule>` +
	`<Rule><ID>cold</ID><Filter></Filter><Status>Enabled</Status>` +
	`<Transition><Days>0</Days><StorageClass>STANDARD_IA</StorageClass></Transition>` +
	`<Transition><Date>2027-01-01T00:00:00.000Z</Date><StorageClass>GLACIER</StorageClass></Transition>` +
	`<NoncurrentVersionTransition><NoncurrentDays>0</NoncurrentDays>` +
	`<NewerNoncurrentVersions>2</NewerNoncurrentVersions><StorageClass>GLACIER</StorageClass>` +
	`</NoncurrentVersionTransition></Rule>` +
	`<Rule><ID>old</ID><Prefix></Prefix><Status>Disabled</Status>` +
	`<Expiration><Date>2027-01-01T00:00:00.000Z</Date></Expiration></Rule>` +
	`<Rule><ID>versions</ID><Filter><Prefix></Prefix></Filter><Status>Enabled</Status>` +
	`<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>` +
	`<NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays>` +
	`<NewerNoncurrentVersions>3</NewerNoncurrentVersions></NoncurrentVersionExpiration>` +
	`<AbortIncompleteMultipartUpload><DaysAfterInitiation>2</DaysAfterInitiation>` +
	`</AbortIncompleteMultipartUpload></Rule></LifecycleConfiguration>`

// TestLifecycleRoundTrip checks that lifecycle rules are returned as they were set.
func TestLifecycleRoundTrip(t *testing.T) {
	rules, err := parseLifecycle([]byte(wholeLifecycle))
	if err != nil {
		t.Fatal(err)
	}
	var d s3xml.Writer
	d.OpenRoot("LifecycleConfiguration")
	writeLifecycle(&d, rules)
	d.Close("LifecycleConfiguration")
	if got := strings.TrimPrefix(string(d.Buf), s3xml.Declaration); got != wholeLifecycle {
		t.Errorf("%s", got)
	}
}

//fuzz:others
func FuzzLifecycleXML(f *testing.F) {
	f.Add([]byte(wholeLifecycle))
	f.Fuzz(func(t *testing.T, b []byte) {
		rules, err := parseLifecycle(b)
		if err != nil {
			f := s3err.From(err, true)
			if (f.Status >= 500 && f.Name != "NotImplemented") || len(f.ClientMessage()) > 9000 {
				t.Fatalf("%q: %v", b, err)
			}
			return
		}
		var d s3xml.Writer
		d.OpenRoot("LifecycleConfiguration")
		writeLifecycle(&d, rules)
		d.Close("LifecycleConfiguration")
		again, err := parseLifecycle(d.Buf)
		if err != nil || !reflect.DeepEqual(rules, again) {
			t.Fatalf("%+v came back as %+v, %v", rules, again, err)
		}
	})
}
