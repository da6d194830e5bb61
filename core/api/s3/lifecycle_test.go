package s3_test

import (
	"strings"
	"testing"

	"granary/core/api/s3/internal/s3xml"
)

// lifecycleXML is a document with one enabled rule for everything.
func lifecycleXML(actions string) string {
	return "<LifecycleConfiguration><Rule><ID>r</ID><Filter/><Status>Enabled</Status>" + actions +
		"</Rule></LifecycleConfiguration>"
}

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
		{name: "no rule", status: 400, code: "MalformedXML", body: "<LifecycleConfiguration/>"},
		{name: "no action", status: 400, code: "InvalidRequest", body: lifecycleXML("")},
		{
			name:   "no days",
			status: 400,
			code:   "InvalidArgument",
			body:   lifecycleXML("<Expiration><Days>0</Days></Expiration>"),
		},
		{
			name:   "half a day",
			status: 400,
			code:   "InvalidArgument",
			body:   lifecycleXML("<Expiration><Days>0.5</Days></Expiration>"),
		},
		{
			name:   "a date without dashes",
			status: 400,
			code:   "InvalidArgument",
			body:   lifecycleXML("<Expiration><Date>20270101</Date></Expiration>"),
		},
		{
			name:   "a date at noon",
			status: 400,
			code:   "InvalidArgument",
			body:   lifecycleXML("<Expiration><Date>2027-01-01T12:00:00Z</Date></Expiration>"),
		},
		{
			name:   "a transition to STANDARD",
			status: 400,
			code:   "InvalidArgument",
			body:   lifecycleXML("<Transition><Days>1</Days><StorageClass>STANDARD</StorageClass></Transition>"),
		},
		{
			name:   "a transition without a time",
			status: 400,
			code:   "MalformedXML",
			body:   lifecycleXML("<Transition><StorageClass>GLACIER</StorageClass></Transition>"),
		},
		{
			name:   "two transitions to one class",
			status: 400,
			code:   "InvalidArgument",
			body: lifecycleXML(
				strings.Repeat("<Transition><Days>0</Days><StorageClass>GLACIER</StorageClass></Transition>", 2)),
		},
		{
			name:   "an empty transition of versions",
			status: 400,
			code:   "MalformedXML",
			body:   lifecycleXML(days + "<NoncurrentVersionTransition/>"),
		},
		{
			name:   "no such status",
			status: 400,
			code:   "MalformedXML",
			body:   strings.Replace(lifecycleXML(days), "Enabled", "enabled", 1),
		},
		{
			name:   "no filter",
			status: 400,
			code:   "MalformedXML",
			body: strings.Replace(lifecycleXML(days), "<Filter/>",
				"", 1),
		},
		{
			name:   "filter and prefix",
			status: 400,
			code:   "MalformedXML",
			body:   strings.Replace(lifecycleXML(days), "<Filter/>", "<Filter/><Prefix/>", 1),
		},
		{
			name:   "an unknown criterion",
			status: 400,
			code:   "MalformedXML",
			body: strings.Replace(lifecycleXML(days),
				"<Filter/>", "<Filter><prefix>log/</prefix></Filter>", 1),
		},
		{
			name:   "a criterion beside And",
			status: 400,
			code:   "MalformedXML",
			body: strings.Replace(lifecycleXML(days),
				"<Filter/>", "<Filter><Prefix>log/</Prefix><And><Prefix>web/</Prefix></And></Filter>", 1),
		},
		{
			name:   "a size below 0",
			status: 400,
			code:   "InvalidArgument",
			body: strings.Replace(lifecycleXML(days),
				"<Filter/>", "<Filter><ObjectSizeLessThan>-1</ObjectSizeLessThan></Filter>", 1),
		},
		{
			name:   "two criteria without And",
			status: 400,
			code:   "MalformedXML",
			body: strings.Replace(lifecycleXML(days), "<Filter/>",
				"<Filter><Prefix/><ObjectSizeLessThan>9</ObjectSizeLessThan></Filter>", 1),
		},
		{
			name:   "a prefix without its element",
			status: 400,
			code:   "MalformedXML",
			body:   strings.Replace(lifecycleXML(days), "<Filter/>", "<Filter>log/</Filter>", 1),
		},
		{
			name:   "a repeated tag key",
			status: 400,
			code:   "InvalidRequest",
			body: strings.Replace(lifecycleXML(days),
				"<Filter/>", "<Filter><And>"+strings.Repeat("<Tag><Key>a</Key><Value/></Tag>", 2)+"</And></Filter>", 1),
		},
		{
			name:   "MinIO's deletion of all versions",
			status: 501,
			code:   "NotImplemented",
			body: lifecycleXML(
				"<Expiration><Days>1</Days><ExpiredObjectAllVersions>true</ExpiredObjectAllVersions></Expiration>"),
		},
		{
			name:   "days and delete markers",
			status: 400,
			code:   "MalformedXML",
			body: lifecycleXML(
				"<Expiration><Days>1</Days><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>"),
		},
		{
			name:   "delete markers neither true nor false",
			status: 400,
			code:   "MalformedXML",
			body: lifecycleXML(
				"<Expiration><Days>1</Days><ExpiredObjectDeleteMarker>yes</ExpiredObjectDeleteMarker></Expiration>"),
		},
		{
			name:   "an empty action",
			status: 400,
			code:   "MalformedXML",
			body:   lifecycleXML(days + "<NoncurrentVersionExpiration/>"),
		},
		{
			name:   "the date zero",
			status: 400,
			code:   "InvalidArgument",
			body:   lifecycleXML("<Expiration><Date>1970-01-01</Date></Expiration>"),
		},
		{
			name:   "too large",
			status: 400,
			code:   "MaxMessageLengthExceeded",
			body: strings.Repeat(" ", lifecycleBodyMax+
				1),
		},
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
