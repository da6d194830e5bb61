package s3_test

import (
	"strings"
	"testing"

	"granary/core/store/object"
)

// An object of an archive class looks restored wherever S3 reports a restore, and no other object does.
func TestArchivedObjectsAreRestored(t *testing.T) {
	const body = "<RestoreRequest><Days>2</Days><GlacierJobParameters><Tier>Bulk</Tier></GlacierJobParameters>" +
		"</RestoreRequest>"
	const header = `ongoing-request="false", expiry-date="Wed, 01 Jan 2200 00:00:00 GMT"`
	const element = "<RestoreStatus><IsRestoreInProgress>false</IsRestoreInProgress>" +
		"<RestoreExpiryDate>2200-01-01T00:00:00.000Z</RestoreExpiryDate></RestoreStatus>"
	for class, status := range map[string]int{"GLACIER": 200, "DEEP_ARCHIVE": 200, "GLACIER_IR": 403, "STANDARD": 403} {
		w, archived := newWorld(t), status == 200
		w.must(200, ask{method: "PUT", target: "/bucket/a", headers: []string{"X-Amz-Storage-Class: " + class}})
		_, said := w.must(status, ask{method: "POST", target: "/bucket/a?restore", body: body})
		if !archived && errorCode(said) != "InvalidObjectState" {
			t.Errorf("RestoreObject in %s: %s", class, said)
		}
		for _, method := range []string{"HEAD", "GET"} {
			resp, _ := w.must(200, ask{method: method, target: "/bucket/a"})
			if got := resp.Header.Get("X-Amz-Restore"); (got == header) != archived {
				t.Errorf("%s in %s: %q", method, class, got)
			}
		}
		for _, target := range []string{"/bucket", "/bucket?list-type=2", "/bucket?versions"} {
			_, plain := w.must(200, ask{method: "GET", target: target})
			_, asked := w.must(200, ask{
				method:  "GET",
				target:  target,
				headers: []string{"X-Amz-Optional-Object-Attributes: RestoreStatus"},
			})
			if strings.Contains(plain, element) || strings.Contains(asked, element) != archived {
				t.Errorf("%s in %s:\n%s\n%s", target, class, plain, asked)
			}
		}
	}
}

func TestBadRestoreRequests(t *testing.T) {
	w := newWorld(t)
	w.put("a", "cold", object.Header{Name: object.HeaderClass, Value: "GLACIER"})
	for _, c := range []struct{ key, content, code string }{
		{key: "missing", content: "<Days>1</Days>", code: "NoSuchKey"},
		{key: "a", content: "<Days>0</Days>", code: "InvalidArgument"},
		{key: "a", content: "<Days>soon</Days>", code: "MalformedXML"},
		{key: "a", content: "<Tier>Fast</Tier>", code: "MalformedXML"},
		{key: "a", content: "<Type>SELECT</Type>", code: "NotImplemented"},
	} {
		said := text(w.do(ask{
			method: "POST",
			target: "/bucket/" + c.key + "?restore",
			body:   "<RestoreRequest>" + c.content + "</RestoreRequest>",
		}))
		if errorCode(said) != c.code {
			t.Errorf("%+v: %s", c, said)
		}
	}
}
