package s3

import (
	"strings"
	"testing"
)

func TestGrantHeaders(t *testing.T) {
	const everyone = `X-Amz-Grant-Read: uri="` + allUsersGroup + `"`
	const signedIn = "X-Amz-Grant-Read: uri=" + authenticatedUsersGroup
	const owner = "X-Amz-Grant-Full-Control: id=" + adminKey
	block := &ask{method: "PUT", target: "/acls?publicAccessBlock", body: "<PublicAccessBlockConfiguration>" +
		"<BlockPublicAcls>true</BlockPublicAcls></PublicAccessBlockConfiguration>"}
	deny := &ask{method: "PUT", target: "/acls?policy", body: `{"Version":"2012-10-17","Statement":[{"Effect":"Deny",` +
		`"Principal":"*","Action":"s3:PutObject","Resource":"arn:aws:s3:::acls/*",` +
		`"Condition":{"StringEquals":{"s3:x-amz-acl":"public-read"}}}]}`}
	for _, c := range []struct {
		setup                 *ask
		target, headers, code string
		public                bool
	}{
		{nil, "/acls/a", everyone, "", true},
		{nil, "/acls/a?acl", everyone + ", id=" + adminKey + "\n" + owner, "", true},
		{nil, "/acls/a?acl", owner, "", false},
		{nil, "/acls/a", everyone + ", id=" + guestKey, "AccessControlListNotSupported", false},
		{nil, "/acls/a", "X-Amz-Grant-Write-Acp: uri=" + allUsersGroup, "AccessControlListNotSupported", false},
		{nil, "/acls/a", signedIn, "AccessControlListNotSupported", false},
		{nil, "/acls/a", everyone + "\nX-Amz-Acl: private", "InvalidRequest", false},
		{nil, "/acls/a", "X-Amz-Grant-Read: everyone", "InvalidArgument", false},
		{deny, "/acls/a", everyone, "AccessDenied", false},
		{block, "/acls/a", everyone, "AccessDenied", false},
		{block, "/acls/a", signedIn, "AccessDenied", false},
		{block, "/acls?acl", "X-Amz-Acl: authenticated-read", "AccessDenied", false},
	} {
		w := newWorld(t)
		w.must(200, ask{method: "PUT", target: "/acls",
			headers: []string{"X-Amz-Object-Ownership: ObjectWriter", owner}})
		w.must(200, ask{method: "PUT", target: "/acls/a"})
		if c.setup != nil {
			w.do(*c.setup)
		}
		said := text(w.do(ask{method: "PUT", target: c.target, headers: strings.Split(c.headers, "\n")}))
		public := w.do(ask{method: "GET", target: "/acls/a", key: "-"}).StatusCode == 200
		if errorCode(said) != c.code || public != c.public {
			t.Errorf("%+v: public %v: %s", c, public, said)
		}
	}
}
