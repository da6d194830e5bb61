package peoplecmd

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/peopleapi"
	"granary/core/store/identity"
	"granary/prod/internal/cli/internal/app"
)

// fakeCluster is an admin API with one group, one user, one access key of that user, and one bucket.
type fakeCluster struct {
	group, user peopleapi.Identity
	key         accessapi.Key
	bucket      bucketapi.Bucket
}

func (c *fakeCluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	responses := map[string]any{
		"/v1/identities":             []peopleapi.Identity{c.group, c.user},
		"/v1/identities/group/staff": c.group,
		"/v1/identities/user/anna":   c.user,
		"/v1/keys":                   []accessapi.Key{c.key},
		"/v1/keys/anna/secret":       c.key,
		"/v1/buckets":                []bucketapi.Bucket{c.bucket},
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(responses[r.URL.Path]) // the client reports a broken response
}

func TestImportReportsDifferencesOfExistingEntries(t *testing.T) {
	entries := []identity.Key{
		{ID: "group/staff"},
		{ID: "user/anna", Groups: []identity.KeyID{"group/staff"}},
		{ID: "anna", Parent: "user/anna", Secret: "example-secret"},
	}
	var c fakeCluster
	grant := func(id string) func() {
		return func() { c.bucket.Grants = []bucketapi.Grant{{Key: id, Read: true}} }
	}
	const arn = "arn:aws:iam::123456789012:user/anna"
	setPolicy := func(effect, principal string) func() {
		return func() {
			c.bucket.Policy = []byte(`{"Statement":{"Effect":"` + effect + `",` +
				`"Principal":{"AWS":"` + principal + `"},` +
				`"Action":"s3:GetObject","Resource":"arn:aws:s3:::photos/*"}}`)
		}
	}
	allowOnlyKey := func() {
		c.user.ID = "user/ben" // so that user/anna is new
		setPolicy("Allow", arn)()
	}
	for name, test := range map[string]struct {
		change     func()
		refused    identity.KeyID // the first such entry
		difference string
	}{
		"a grant for another user": {grant("user/ben"), "", ""},
		"a denial":                 {setPolicy("Deny", "user/anna"), "", ""},
		"a denial for an ARN":      {setPolicy("Deny", arn), "", ""},
		"a grant for the group":    {grant("group/staff"), "group/staff", "bucket photos"},
		"a grant for the user":     {grant("user/anna"), "user/anna", "bucket photos"},
		"a grant for the key":      {grant("anna"), "anna", "bucket photos"},
		"a bucket policy":          {setPolicy("Allow", "user/anna"), "user/anna", "bucket photos"},
		"a policy with an ARN":     {setPolicy("Allow", arn), "user/anna", "bucket photos"},
		"a key with the same ARN":  {allowOnlyKey, "user/anna", "bucket photos"},
		"a password":               {func() { c.user.Password = true }, "user/anna", "password"},
		"an invitation":            {func() { c.user.InvitedUntil = time.Unix(1, 0) }, "user/anna", "invitation"},
		"a claimed group":          {func() { c.user.ClaimedGroups = []string{"admins"} }, "user/anna", "groups"},
		"another secret":           {func() { c.key.Secret = "other" }, "anna", "secret"},
		"a second secret":          {func() { c.key.OldSecretExpires = time.Unix(1, 0) }, "anna", "previous secret"},
	} {
		c = fakeCluster{
			group:  peopleapi.Identity{ID: "group/staff"},
			user:   peopleapi.Identity{ID: "user/anna", Groups: []string{"staff"}},
			key:    accessapi.Key{ID: "anna", User: "anna", Secret: "example-secret"},
			bucket: bucketapi.Bucket{Name: "photos"},
		}
		test.change()
		destination, err := readImportDestination(&app.App{Ctx: t.Context(), AdminHandler: &c}, entries, false)
		if err != nil {
			t.Fatal(err)
		}

		var refused identity.KeyID
		var reason string
		for _, k := range entries {
			_, err := destination.admitEntry(k)
			if r, ok := errors.AsType[refusal](err); ok {
				refused, reason = k.ID, r.Error()
				break
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if refused != test.refused || !strings.Contains(reason, test.difference) {
			t.Errorf("%s: refused %q (%s), want %q (%s)", name, refused, reason, test.refused, test.difference)
		}
	}
}

func TestImportRefusesUserNameOfOtherKey(t *testing.T) {
	homePolicy := func(principal string) string {
		return `{"Version":"2012-10-17","Statement":{"Effect":"Allow",` + principal +
			`"Action":"s3:GetObject","Resource":"arn:aws:s3:::home/${aws:username}/*"}}`
	}
	forBucket, forIdentity := homePolicy(`"Principal":"*",`), homePolicy("")
	entries := []identity.Key{{ID: "anna", Parent: "user/anna"}}
	for name, test := range map[string]struct {
		bucketPolicy, groupPolicy, userPolicy string
		existing                              string // a group or user
		keyID                                 string // of the existing key, if it is not anna
		keyOwner                              string
		isRefused                             bool
	}{
		"no policy":                   {},
		"a bucket policy":             {bucketPolicy: forBucket, isRefused: true},
		"the user's policy":           {userPolicy: forIdentity, isRefused: true},
		"a new group":                 {groupPolicy: forIdentity, isRefused: true},
		"an imported group":           {groupPolicy: forIdentity, existing: "group/staff", isRefused: true},
		"an imported user":            {bucketPolicy: forBucket, existing: "user/anna", isRefused: true},
		"the user's own key":          {bucketPolicy: forBucket, existing: "user/anna", keyOwner: "anna"},
		"a key of somebody else":      {bucketPolicy: forBucket, keyOwner: "ben"},
		"a local user, but no policy": {existing: "user/anna", keyID: "GKlocal", keyOwner: "anna"},
		"a local user": {
			bucketPolicy: forBucket,
			existing:     "user/anna",
			keyID:        "GKlocal",
			keyOwner:     "anna",
			isRefused:    true,
		},
	} {
		c := fakeCluster{
			group:  peopleapi.Identity{ID: "group/other"},
			user:   peopleapi.Identity{ID: "user/ben"},
			key:    accessapi.Key{ID: cmp.Or(test.keyID, "anna"), User: test.keyOwner},
			bucket: bucketapi.Bucket{Name: "home", Policy: []byte(test.bucketPolicy)},
		}
		switch test.existing {
		case "group/staff":
			c.group = peopleapi.Identity{ID: test.existing, Policy: test.groupPolicy}
		case "user/anna":
			c.user = peopleapi.Identity{ID: test.existing, Groups: []string{"staff"}}
		}
		destination, err := readImportDestination(&app.App{Ctx: t.Context(), AdminHandler: &c}, entries, false)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := destination.admitEntry(identity.Key{ID: "group/staff", Policy: test.groupPolicy}); err != nil {
			t.Fatalf("%s: %v", name, err)
		}

		user := identity.Key{ID: "user/anna", Policy: test.userPolicy, Groups: []identity.KeyID{"group/staff"}}
		_, err = destination.admitEntry(user)
		_, isRefused := errors.AsType[refusal](err)
		if isRefused != test.isRefused || (err != nil && !isRefused) {
			t.Errorf("%s: got %v, want a refusal: %v", name, err, test.isRefused)
		}
	}
}
