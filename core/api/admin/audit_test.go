package admin

import (
	"testing"

	"granary/core/api/audit"
)

// TestAuditNamesGrants checks that the audit log records the granted or revoked permissions and the grantee.
func TestAuditNamesGrants(t *testing.T) {
	w := newWorld()
	var got audit.Entry
	w.api.Audit = func(e audit.Entry) { got = e }
	const document = `{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:ListBucket",` +
		`"Resource":"arn:aws:s3:::photos"}}`
	for _, tt := range []struct {
		method, path, body string
		want               audit.Entry
	}{
		{"POST", "/v1/tokens", `{"name":"ci","scope":"admin"}`, audit.Entry{Name: "ci", Scope: "admin"}},
		{"POST", "/v1/buckets", `{"name":"docs"}`,
			audit.Entry{Bucket: "docs", Grantee: "GKA", Permissions: "read,write,owner"}},
		{"POST", "/v1/buckets/photos/allow", `{"key":"a","read":true,"owner":true}`,
			audit.Entry{Grantee: "GKA", Permissions: "read,owner"}},
		{"POST", "/v1/buckets/photos/deny", `{"key":"GKA","write":true}`,
			audit.Entry{Grantee: "GKA", Permissions: "write"}},
		{"POST", "/v1/keys", `{"name":"b","create_buckets":true}`,
			audit.Entry{Name: "b", Grantee: "GKNEW", Permissions: "create-buckets"}},
		{"POST", "/v1/keys", `{"name":"c","create_buckets":true,"enable_object_lock":true}`,
			audit.Entry{Name: "c", Grantee: "GKNEW", Permissions: "create-buckets,enable-object-lock"}},
		{"PUT", "/v1/buckets/photos/policy", `{"policy":` + document + `}`, audit.Entry{Policy: document}},
	} {
		w.must(t, tt.method, tt.path, tt.body, nil)
		want := tt.want
		want.API, want.From, want.Verified, want.Status = "admin", got.From, true, 200
		if want.Operation = tt.method + " " + tt.path; got != want {
			t.Errorf("got  %+v\nwant %+v", got, want)
		}
	}
}
