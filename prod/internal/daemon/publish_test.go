package daemon

import (
	"strings"
	"testing"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/core/api/admin"
	"granary/core/api/admin/peopleapi"
	"granary/core/s3/policy"
)

func TestWhoMayPublish(t *testing.T) {
	h := startHousehold(t)
	anna := h.signIn(t, 200, "1", "anna", "family")
	h.changeIdentity(t, "user/anna",
		peopleapi.IdentityChange{Policy: new(strings.Replace(readOnlyPolicy, "GetObject", "*", 1))})
	share := func(who bearerClient, days int64, status int) {
		t.Helper()
		callExpecting(t, status, who, admin.CreateMyShareLink, peopleapi.CreateMyShareLinkRequest{
			ShareSettings: peopleapi.ShareSettings{Bucket: DevBucket}, ValidSeconds: days * 86400})
	}
	callExpecting(t, 200, h.operator, admin.SetShareLimits, peopleapi.ShareLimits{MaxLifetimeSeconds: 365 * 86400})
	share(anna, 365, 200)
	share(anna, 366, 400)

	// Temporary credentials have the form of a console session, but are not accepted as one.
	key := callExpecting(t, 200, anna, admin.CreateMyKey, peopleapi.CreateMyKeyRequest{Name: "laptop"})
	sts := credentials.STSAssumeRole{STSEndpoint: h.S3URL(),
		Options: credentials.STSAssumeRoleOptions{AccessKey: key.ID, SecretKey: key.Secret}}
	c, err := sts.RetrieveWithCredContext(nil)
	if err != nil {
		t.Fatal(err)
	}
	session := anna
	session.bearer = c.SessionToken + "." + c.SecretAccessKey
	share(session, 1, 401)
	callExpecting(t, 401, session, admin.CreateMyKey, peopleapi.CreateMyKeyRequest{Name: "more"})

	h.changeIdentity(t, "group/family",
		peopleapi.IdentityChange{Policy: new(`{"Statement":{"Effect":"Deny","Action":"granary:CreateShareLink"}}`)})
	share(anna, 1, 403)
	callExpecting(t, 400, h.operator, admin.UpdateIdentity.For("group/family"),
		peopleapi.IdentityChange{Policy: new(`{"Statement":{"Effect":"Deny","Action":"iam:CreateShareLink"}}`)})

	callExpecting(t, 200, h.operator, admin.SetShareLimits, peopleapi.ShareLimits{MaxLifetimeSeconds: 3600})
	callExpecting(t, 200, h.operator, admin.SetPublicAccessBlock.For(DevBucket),
		policy.PublicAccessBlock{RestrictPublicBuckets: true})
	links := callExpecting(t, 200, anna, admin.ListMyShareLinks, nil)
	if len(links) != 1 || !links[0].Blocked || links[0].Expires.Sub(links[0].Created).Hours() != 1 {
		t.Fatalf("got %+v, want a blocked link that lasts one hour", links)
	}
	page, code, _ := strings.Cut(links[0].URL, "#")
	sendExpecting(t, 403, "POST", page, "Authorization: Bearer "+code, `{"op":"describe"}`)
	callExpecting(t, 200, h.operator, admin.SetPublicAccessBlock.For(DevBucket), policy.PublicAccessBlock{})
	sendExpecting(t, 200, "POST", page, "Authorization: Bearer "+code, `{"op":"describe"}`)
}
