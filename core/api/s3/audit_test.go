package s3_test

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"granary/core/api/audit"
	"granary/core/store/identity"
)

// TestAuditRecordsAllObjects checks that the audit log records the source of a copy, each object of
// DeleteObjects, and the key named in a form.
func TestAuditRecordsAllObjects(t *testing.T) {
	w := newWorld(t)
	w.put("a", "hello")
	w.setPolicy(allowed("Deny", adminKey, "s3:DeleteObject", "/b"))
	var got []string
	w.config.Audit = func(e audit.Entry) {
		got = append(got, fmt.Sprintln(e.Key, e.Verified, e.Operation, e.Object, e.Source, e.Batch, e.Status))
	}
	w.restart()
	w.do(ask{method: "PUT", target: "/bucket/b", headers: []string{"X-Amz-Copy-Source: bucket/a"}})
	w.do(ask{
		method: "POST",
		target: "/bucket?delete",
		body:   "<Delete><Object><Key>a</Key></Object><Object><Key>b</Key></Object></Delete>",
	})
	form := w.form(formAsk{fields: []string{"key=up/a"}})
	w.putKey(identity.Key{ID: adminKey, Secret: "another"})
	w.serve(form)
	want := []string{
		"GKADMIN true CopyObject b bucket/a false 200\n",
		"GKADMIN true DeleteObjects a  true 204\n",
		"GKADMIN true DeleteObjects b  true 403\n",
		"GKADMIN true DeleteObjects   false 200\n",
		"GKADMIN false PostObject up/a  false 403\n",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}
}

// TestAuditRecordsChanges checks that the audit log records deleted versions, requests to bypass retention,
// and stored policies.
func TestAuditRecordsChanges(t *testing.T) {
	w := newWorld(t)
	var got []string
	w.config.Audit = func(e audit.Entry) {
		got = append(got, fmt.Sprintf("%s %q %v %s", e.Operation, e.Version, e.Bypass, e.Policy))
	}
	w.restart()
	bypass := []string{"X-Amz-Bypass-Governance-Retention: true"}
	document := `{"Statement":` + allowed("Allow", guestKey, "s3:GetObject", "/*") + `}`
	w.do(ask{method: "DELETE", target: "/bucket/a?versionId=v1"})
	w.do(ask{
		method:  "POST",
		target:  "/bucket?delete",
		headers: bypass,
		body: "<Delete><Object><Key>a</Key>" +
			"<VersionId>v2</VersionId></Object><Object><Key>b</Key></Object></Delete>",
	})
	w.do(ask{method: "PUT", target: "/bucket?policy", body: document})
	want := []string{`DeleteObject "v1" false `, `DeleteObjects "v2" true `, `DeleteObjects "" true `,
		`DeleteObjects "" true `, `PutBucketPolicy "" false ` + document}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}
}
