package admin_test

import (
	"testing"

	"granary/core/api/admin"
	"granary/core/api/audit"
)

// TestAuditNamesGrants checks that the audit log records the granted or revoked permissions and the grantee.
func TestAuditNamesGrants(t *testing.T) {
	w := newCluster(t)
	var got audit.Entry
	w.reconfigure(func(c *admin.Config) { c.Audit = func(e audit.Entry) { got = e } })
	const document = `{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:ListBucket",` +
		`"Resource":"arn:aws:s3:::photos"}}`
	for _, tt := range []struct {
		method, path, body string
		want               audit.Entry
	}{
		{
			method: "POST",
			path:   "/v1/tokens",
			body:   `{"name":"ci","scope":"admin"}`,
			want:   audit.Entry{Name: "ci", Scope: "admin"},
		},
		{
			method: "POST",
			path:   "/v1/buckets",
			body:   `{"name":"docs"}`,
			want:   audit.Entry{Bucket: "docs", Grantee: "GKA", Permissions: "read,write,owner"},
		},
		{
			method: "POST",
			path:   "/v1/buckets/photos/allow",
			body:   `{"key":"a","read":true,"owner":true}`,
			want:   audit.Entry{Grantee: "GKA", Permissions: "read,owner"},
		},
		{
			method: "POST",
			path:   "/v1/buckets/photos/deny",
			body:   `{"key":"GKA","write":true}`,
			want:   audit.Entry{Grantee: "GKA", Permissions: "write"},
		},
		{
			method: "POST",
			path:   "/v1/keys",
			body:   `{"name":"b","create_buckets":true}`,
			want:   audit.Entry{Name: "b", Permissions: "create-buckets"},
		},
		{
			method: "POST",
			path:   "/v1/keys",
			body:   `{"name":"c","create_buckets":true,"enable_object_lock":true}`,
			want:   audit.Entry{Name: "c", Permissions: "create-buckets,enable-object-lock"},
		},
		{
			method: "PUT",
			path:   "/v1/buckets/photos/policy",
			body:   `{"policy":` + document + `}`,
			want:   audit.Entry{Policy: document},
		},
	} {
		var created struct{ ID string }
		w.must(tt.method, tt.path, tt.body, &created)
		want := tt.want
		if tt.path == "/v1/keys" {
			want.Grantee = created.ID
		}
		want.API = "admin"
		want.From = got.From
		want.Verified = true
		want.Status = 200
		if want.Operation = tt.method + " " + tt.path; got != want {
			t.Errorf("got  %+v\nwant %+v", got, want)
		}
	}
}
