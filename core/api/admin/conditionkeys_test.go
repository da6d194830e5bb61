package admin_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"granary/core/s3/policy"
	"granary/core/store/identity"
)

// TestMisplacedConditionKeys checks that no route accepts a new statement whose actions lack its condition key, and
// that stored ones remain editable and raise a warning.
func TestMisplacedConditionKeys(t *testing.T) {
	const deny = `"Effect":"Deny","Action":"s3:GetObject","Resource":"arn:aws:s3:::photos/*",` +
		`"Condition":{"StringEquals":{"s3:RequestObjectTag/secret":"yes"}}`
	const ofBucket, ofIdentity = `{"Statement":[{"Principal":"*",` + deny + `}]}`, `{"Statement":[{` + deny + `}]}`
	w := startNodes(t, options(1, "here@paris")).form()
	w.must("POST", "/v1/identities", `{"id":"user/anna"}`, nil)
	expectWarnings := func(want ...string) {
		t.Helper()
		var got []string
		for _, warning := range w.status().Warnings {
			if warning.Kind == "policy-condition" {
				got = append(got, warning.Subject)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("warnings about %q, want %q", got, want)
		}
	}

	for _, r := range [][3]string{
		{"PUT", "/v1/buckets/photos/policy", `{"policy":` + ofBucket + `}`},
		{"POST", "/v1/identities", fmt.Sprintf(`{"id":"group/a","policy":%q}`, ofIdentity)},
		{"POST", "/v1/keys", fmt.Sprintf(`{"user":"anna","limit":%q}`, ofIdentity)},
		{"POST", "/v1/keys/import", fmt.Sprintf(`{"id":"GKB","secret":%q,"user":"anna","limit":%q}`, aSecret,
			ofIdentity)},
	} {
		if status, body := w.do(r[0], r[1], r[2], nil); status != 400 || !strings.Contains(body, "condition key") {
			t.Errorf("%s %s: %d %s", r[0], r[1], status, body)
		}
	}
	expectWarnings()

	// The stores accept them, as they must for a backup.
	w.run(func(ctx context.Context) {
		buckets, identities := w.Machines[0].Node.Buckets(), w.Machines[0].Node.Identities()
		b, err := buckets.ByName(ctx, "photos")
		if err == nil {
			err = buckets.SetPolicy(ctx, b, policy.ParseOrDenyAll("photos", ofBucket))
		}
		if err == nil {
			_, err = identities.CreateIdentity(ctx, identity.Key{ID: "group/a", Policy: ofIdentity})
		}
		if err == nil {
			_, err = identities.PutKey(ctx, identity.Key{
				ID:     "GKB",
				Secret: aSecret,
				Parent: "user/anna",
				Limit:  ofIdentity,
			})
		}
		if err != nil {
			t.Error(err)
		}
		if _, err := identities.CallerFor(ctx, "GKA", ofIdentity); err == nil {
			t.Error("a session policy was accepted")
		}
	})
	expectWarnings("bucket photos", "group/a", "key GKB")

	const allow = `[{"Effect":"Allow","Principal":{"AWS":"GKA"},"Action":"s3:*","Resource":"*"},`
	w.must("PUT", "/v1/buckets/photos/policy", `{"policy":`+strings.Replace(ofBucket, "[", allow, 1)+`}`, nil)
	w.must("PUT", "/v1/buckets/photos/policy", `{}`, nil)
	w.must("DELETE", "/v1/keys/GKB", "", nil)
	expectWarnings("group/a")
}
