package daemon

import (
	"fmt"
	"net/http"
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
	shareForDays := func(who bearerClient, days int64, wantStatus int) {
		t.Helper()
		callExpecting(t, wantStatus, who, admin.CreateMyShareLink, peopleapi.CreateMyShareLinkRequest{
			ShareSettings: peopleapi.ShareSettings{Bucket: DevBucket},
			ValidSeconds:  days * 86400,
		})
	}
	callExpecting(t, 200, h.operator, admin.SetShareLimits, peopleapi.ShareLimits{MaxLifetimeSeconds: 365 * 86400})
	shareForDays(anna, 365, http.StatusOK)
	shareForDays(anna, 366, http.StatusBadRequest)

	// Temporary credentials have the form of a console session, but are not accepted as one.
	key := callExpecting(t, 200, anna, admin.CreateMyKey, peopleapi.CreateMyKeyRequest{Name: "laptop"})
	sts := credentials.STSAssumeRole{
		STSEndpoint: h.S3URL(),
		Options:     credentials.STSAssumeRoleOptions{AccessKey: key.ID, SecretKey: key.Secret},
	}
	c, err := sts.RetrieveWithCredContext(nil)
	if err != nil {
		t.Fatal(err)
	}
	session := anna
	session.bearer = c.SessionToken + "." + c.SecretAccessKey
	shareForDays(session, 1, http.StatusUnauthorized)
	callExpecting(t, 401, session, admin.CreateMyKey, peopleapi.CreateMyKeyRequest{Name: "more"})

	h.changeIdentity(t, "group/family",
		peopleapi.IdentityChange{Policy: new(`{"Statement":{"Effect":"Deny","Action":"granary:CreateShareLink"}}`)})
	shareForDays(anna, 1, http.StatusForbidden)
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

// People learn of the links to what they can read, but never get the URL of somebody else's.
func TestPeopleSeeLinksToTheirFolders(t *testing.T) {
	h := startHousehold(t)
	anna, ben := h.signIn(t, 200, "1", "anna", "family"), h.signIn(t, 200, "2", "ben", "family")
	allow := `{"Statement":[{"Effect":"Allow","Action":"s3:ListBucket","Resource":"*"},` +
		`{"Effect":"Allow","Action":"s3:GetObject","Resource":"arn:aws:s3:::` + DevBucket + `/%s*"}]}`
	h.changeIdentity(t, "user/anna", peopleapi.IdentityChange{Policy: new(fmt.Sprintf(allow, ""))})
	h.changeIdentity(t, "user/ben", peopleapi.IdentityChange{Policy: new(fmt.Sprintf(allow, "trip/"))})
	for _, prefix := range []string{"diary/", "trip/"} {
		callExpecting(t, 200, anna, admin.CreateMyShareLink, peopleapi.CreateMyShareLinkRequest{
			ShareSettings: peopleapi.ShareSettings{Bucket: DevBucket, Prefix: prefix},
			ValidSeconds:  3600,
		})
	}

	if links := callExpecting(t, 200, anna, admin.ListMyBucketLinks.For(DevBucket), nil); len(links) != 2 {
		t.Errorf("anna got %+v, want both links", links)
	}
	links := callExpecting(t, 200, ben, admin.ListMyBucketLinks.For(DevBucket), nil)
	if len(links) != 1 || links[0].Prefix != "trip/" || links[0].Owner != "user/anna" || links[0].URL != "" {
		t.Fatalf("ben got %+v, want anna's link to trip/ without its URL", links)
	}
	callExpecting(t, 404, ben, admin.DeleteMyShareLink.For(links[0].ID), nil)
	callExpecting(t, 200, ben, admin.ListMyBucketLinks.For("missing"), nil)
}
