package s3_test

import (
	"strings"
	"testing"

	"granary/core/api/s3/internal/request"
)

func TestGrantHeaders(t *testing.T) {
	const everyone = `X-Amz-Grant-Read: uri="` + request.AllUsersGroup + `"`
	const signedIn = "X-Amz-Grant-Read: uri=http://acs.amazonaws.com/groups/global/AuthenticatedUsers"
	const owner = "X-Amz-Grant-Full-Control: id=" + adminKey
	block := &ask{
		method: "PUT",
		target: "/acls?publicAccessBlock",
		body: "<PublicAccessBlockConfiguration>" +
			"<BlockPublicAcls>true</BlockPublicAcls></PublicAccessBlockConfiguration>",
	}
	deny := &ask{
		method: "PUT",
		target: "/acls?policy",
		body: `{"Version":"2012-10-17","Statement":[{"Effect":"Deny",` +
			`"Principal":"*","Action":"s3:PutObject","Resource":"arn:aws:s3:::acls/*",` +
			`"Condition":{"StringEquals":{"s3:x-amz-acl":"public-read"}}}]}`,
	}
	for _, c := range []struct {
		setup                 *ask
		target, headers, code string
		public                bool
	}{
		{target: "/acls/a", headers: everyone, public: true},
		{target: "/acls/a?acl", headers: everyone + ", id=" + adminKey + "\n" + owner, public: true},
		{target: "/acls/a?acl", headers: owner},
		{target: "/acls/a", headers: everyone + ", id=" + guestKey, code: "AccessControlListNotSupported"},
		{
			target:  "/acls/a",
			headers: "X-Amz-Grant-Write-Acp: uri=" + request.AllUsersGroup,
			code:    "AccessControlListNotSupported",
		},
		{target: "/acls/a", headers: signedIn, code: "AccessControlListNotSupported"},
		{target: "/acls/a", headers: everyone + "\nX-Amz-Acl: private", code: "InvalidRequest"},
		{target: "/acls/a", headers: "X-Amz-Grant-Read: everyone", code: "InvalidArgument"},
		{setup: deny, target: "/acls/a", headers: everyone, code: "AccessDenied"},
		{setup: block, target: "/acls/a", headers: everyone, code: "AccessDenied"},
		{setup: block, target: "/acls/a", headers: signedIn, code: "AccessDenied"},
		{setup: block, target: "/acls?acl", headers: "X-Amz-Acl: authenticated-read", code: "AccessDenied"},
	} {
		w := newWorld(t)
		w.must(200, ask{
			method:  "PUT",
			target:  "/acls",
			headers: []string{"X-Amz-Object-Ownership: ObjectWriter", owner},
		})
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
