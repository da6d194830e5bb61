package s3

import (
	"reflect"
	"strings"
	"testing"
)

// lifecycleXML is a document with one enabled rule for everything.
func lifecycleXML(actions string) string {
	return "<LifecycleConfiguration><Rule><ID>r</ID><Filter/><Status>Enabled</Status>" + actions +
		"</Rule></LifecycleConfiguration>"
}

const wholeLifecycle = `<LifecycleConfiguration xmlns="` + xmlNamespace + `">` +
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

func answersLifecycle(s *transcript) {
	s.comment("Lifecycle rules.")
	s.ask(ask{method: "GET", target: "/bucket?lifecycle"})
	s.ask(ask{method: "PUT", target: "/bucket?lifecycle", body: wholeLifecycle})
	s.ask(ask{method: "GET", target: "/bucket?lifecycle"})
	s.ask(ask{method: "PUT", target: "/bucket/log/a", body: "x", headers: []string{"X-Amz-Tagging: a=1"}})
	s.ask(ask{method: "HEAD", target: "/bucket/log/a"})
	s.ask(ask{method: "PUT", target: "/bucket/log/b", body: "x"})
	s.ask(ask{method: "DELETE", target: "/bucket?lifecycle"})
	s.ask(ask{method: "HEAD", target: "/bucket/log/a"})
}

// TestLifecycleRoundTrip checks that lifecycle rules are returned as they were set.
func TestLifecycleRoundTrip(t *testing.T) {
	rules, err := parseLifecycle([]byte(wholeLifecycle))
	if err != nil {
		t.Fatal(err)
	}
	var d xmlWriter
	d.writeLifecycle(rules)
	if got := strings.TrimPrefix(string(d.b), xmlDeclaration); got != wholeLifecycle {
		t.Errorf("%s", got)
	}
}

func TestBadLifecycle(t *testing.T) {
	w := newWorld(t)
	w.must(200, ask{method: "PUT", target: "/bucket?lifecycle", body: wholeLifecycle})
	days := "<Expiration><Days>1</Days></Expiration>"
	for _, tt := range []struct {
		name   string
		status int
		code   string
		body   string
	}{
		{"no rule", 400, "MalformedXML", "<LifecycleConfiguration/>"},
		{"no action", 400, "InvalidRequest", lifecycleXML("")},
		{"no days", 400, "InvalidArgument", lifecycleXML("<Expiration><Days>0</Days></Expiration>")},
		{"half a day", 400, "InvalidArgument", lifecycleXML("<Expiration><Days>0.5</Days></Expiration>")},
		{"a date without dashes", 400, "InvalidArgument",
			lifecycleXML("<Expiration><Date>20270101</Date></Expiration>")},
		{"a date at noon", 400, "InvalidArgument",
			lifecycleXML("<Expiration><Date>2027-01-01T12:00:00Z</Date></Expiration>")},
		{"a transition to STANDARD", 400, "InvalidArgument",
			lifecycleXML("<Transition><Days>1</Days><StorageClass>STANDARD</StorageClass></Transition>")},
		{"a transition without a time", 400, "MalformedXML",
			lifecycleXML("<Transition><StorageClass>GLACIER</StorageClass></Transition>")},
		{"two transitions to one class", 400, "InvalidArgument", lifecycleXML(
			strings.Repeat("<Transition><Days>0</Days><StorageClass>GLACIER</StorageClass></Transition>", 2))},
		{"an empty transition of versions", 400, "MalformedXML",
			lifecycleXML(days + "<NoncurrentVersionTransition/>")},
		{"no such status", 400, "MalformedXML",
			strings.Replace(lifecycleXML(days), "Enabled", "enabled", 1)},
		{"no filter", 400, "MalformedXML", strings.Replace(lifecycleXML(days), "<Filter/>", "", 1)},
		{"filter and prefix", 400, "MalformedXML",
			strings.Replace(lifecycleXML(days), "<Filter/>", "<Filter/><Prefix/>", 1)},
		{"an unknown criterion", 400, "MalformedXML", strings.Replace(lifecycleXML(days), "<Filter/>",
			"<Filter><prefix>log/</prefix></Filter>", 1)},
		{"a criterion beside And", 400, "MalformedXML", strings.Replace(lifecycleXML(days), "<Filter/>",
			"<Filter><Prefix>log/</Prefix><And><Prefix>web/</Prefix></And></Filter>", 1)},
		{"a size below 0", 400, "InvalidArgument", strings.Replace(lifecycleXML(days), "<Filter/>",
			"<Filter><ObjectSizeLessThan>-1</ObjectSizeLessThan></Filter>", 1)},
		{"two criteria without And", 400, "MalformedXML", strings.Replace(lifecycleXML(days), "<Filter/>",
			"<Filter><Prefix/><ObjectSizeLessThan>9</ObjectSizeLessThan></Filter>", 1)},
		{"a prefix without its element", 400, "MalformedXML",
			strings.Replace(lifecycleXML(days), "<Filter/>", "<Filter>log/</Filter>", 1)},
		{"a repeated tag key", 400, "InvalidRequest", strings.Replace(lifecycleXML(days), "<Filter/>",
			"<Filter><And>"+strings.Repeat("<Tag><Key>a</Key><Value/></Tag>", 2)+"</And></Filter>", 1)},
		{"MinIO's deletion of all versions", 501, "NotImplemented", lifecycleXML(
			"<Expiration><Days>1</Days><ExpiredObjectAllVersions>true</ExpiredObjectAllVersions></Expiration>")},
		{"days and delete markers", 400, "MalformedXML", lifecycleXML(
			"<Expiration><Days>1</Days><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>")},
		{"delete markers neither true nor false", 400, "MalformedXML", lifecycleXML(
			"<Expiration><Days>1</Days><ExpiredObjectDeleteMarker>yes</ExpiredObjectDeleteMarker></Expiration>")},
		{"an empty action", 400, "MalformedXML", lifecycleXML(days + "<NoncurrentVersionExpiration/>")},
		{"the date zero", 400, "InvalidArgument", lifecycleXML("<Expiration><Date>1970-01-01</Date></Expiration>")},
		{"too large", 400, "MaxMessageLengthExceeded", strings.Repeat(" ", lifecycleBodyMax+1)},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w.refused(tt.status, tt.code, ask{method: "PUT", target: "/bucket?lifecycle", body: tt.body})
		})
	}
	if _, body := w.must(200, ask{method: "GET", target: "/bucket?lifecycle"}); !strings.Contains(body,
		"<ID>versions</ID>") {
		t.Errorf("the rules are now %s", body)
	}
}

//fuzz:others
func FuzzLifecycleXML(f *testing.F) {
	f.Add([]byte(wholeLifecycle))
	f.Fuzz(func(t *testing.T, b []byte) {
		rules, err := parseLifecycle(b)
		if err != nil {
			f := toAPIError(err, true)
			if f.status >= 500 && f.name != "NotImplemented" || len(f.clientMessage()) > 9000 {
				t.Fatalf("%q: %v", b, err)
			}
			return
		}
		var d xmlWriter
		d.writeLifecycle(rules)
		again, err := parseLifecycle(d.b)
		if err != nil || !reflect.DeepEqual(rules, again) {
			t.Fatalf("%+v came back as %+v, %v", rules, again, err)
		}
	})
}
