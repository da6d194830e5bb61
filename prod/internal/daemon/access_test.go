package daemon

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/monitorapi"
	"granary/core/api/admin/peopleapi"
	"granary/core/api/admin/route"
	"granary/core/store/identity"
)

// createToken creates an admin token through a client, and returns a client that uses the token.
func (f signInFixture) createToken(t *testing.T, c route.Client, name, scope string) bearerClient {
	t.Helper()
	token := callExpecting(t, 200, c, admin.CreateToken, accessapi.CreateTokenRequest{Name: name, Scope: scope})
	return bearerClient{http.DefaultClient, f.consoleURLs().URL, token.Secret}
}

func (f signInFixture) changeIdentity(t *testing.T, id string, change peopleapi.IdentityChange) {
	t.Helper()
	callExpecting(t, 200, f.operator, admin.UpdateIdentity.For(id), change)
}

func TestTokensEndWithTheirPerson(t *testing.T) {
	h := startHousehold(t)
	h.changeIdentity(t, "group/staff", peopleapi.IdentityChange{Scope: new("admin")})
	direct := h.createToken(t, h.signIn(t, 200, "1", "anna", "staff"), "direct", "admin")
	indirect, independent := h.createToken(t, direct, "indirect", "read"), h.createToken(t, h.operator, "other", "read")
	expect := func(status int) {
		t.Helper()
		callExpecting(t, status, direct, admin.ListTokens, nil)
		callExpecting(t, status, indirect, admin.ListTokens, nil)
	}

	h.changeIdentity(t, "user/anna", peopleapi.IdentityChange{Disabled: new(true)})
	expect(401)
	h.changeIdentity(t, "user/anna", peopleapi.IdentityChange{Disabled: new(false)})
	expect(200)
	h.signIn(t, 200, "1", "anna", "family")
	expect(401)

	callExpecting(t, 200, h.operator, admin.DeleteIdentity.For("user/anna"), nil)
	callExpecting(t, 200, h.operator, admin.CreateIdentity, peopleapi.CreateIdentityRequest{
		ID:             "user/anna",
		ReuseName:      true,
		IdentityChange: peopleapi.IdentityChange{AddGroups: []string{"staff"}},
	})
	expect(401)
	if left := callExpecting(t, 200, independent, admin.ListTokens, nil); len(left) != 1 {
		t.Errorf("tokens after the deletion of their owner: %+v", left)
	}
}

// No operation of the scope keys that takes an ID ends the access of an administrator.
func TestScopeKeysCannotLockOutAdministrators(t *testing.T) {
	h := startHousehold(t)
	h.changeIdentity(t, "group/staff", peopleapi.IdentityChange{Scope: new("admin")})
	anna, keys := h.signIn(t, 200, "1", "anna", "staff"), h.createToken(t, h.operator, "helpdesk", "keys")
	for _, d := range admin.Operations() {
		if d.Scope != route.ScopeKeys || !strings.Contains(d.Path, "{id}") {
			continue
		}
		for _, id := range []string{"user%2Fanna", "group%2Fstaff"} {
			for _, body := range []string{`{}`, `{"disabled":true}`} {
				r, _ := http.NewRequest(d.Method, strings.Replace(d.Path, "{id}", id, 1), strings.NewReader(body))
				resp, err := keys.Send(r)
				if err == nil {
					resp.Body.Close()
					err = admin.ListTokens.Call(t.Context(), anna, nil, new([]accessapi.Token))
				}
				if err != nil {
					t.Fatalf("after %s %s %s: %v", r.Method, r.URL, body, err)
				}
			}
		}
	}

	h.signIn(t, 200, "2", "ben", "family")
	callExpecting(t, 200, keys, admin.DeleteIdentity.For("user/ben"), nil)
}

func TestTokenCannotSilenceAlertsUnderObjectLock(t *testing.T) {
	h := startHousehold(t)
	token := h.createToken(t, h.operator, "stolen", "admin")
	phone := monitorapi.SetAlertDestinationRequest{URL: "http://127.0.0.1:1/phone"}
	void := monitorapi.SetAlertDestinationRequest{URL: "http://127.0.0.1:1/void"}
	callExpecting(t, 200, token, admin.SetAlertDestination.For("phone"), void)
	callExpecting(t, 200, token, admin.SetAlertDestination.For("phone"), phone)
	err := s3Client(t, h.Daemon).MakeBucket(t.Context(), "vault", minio.MakeBucketOptions{ObjectLocking: true})
	if err != nil {
		t.Fatal(err)
	}

	callExpecting(t, 409, token, admin.RemoveAlertDestination.For("phone"), nil)
	callExpecting(t, 409, token, admin.SetAlertDestination.For("phone"), void)
	callExpecting(t, 409, token, admin.RestoreBackupEntry, backupapi.BackupEntry{Alert: "phone", Row: []byte(void.URL)})

	callExpecting(t, 200, token, admin.SetAlertDestination.For("phone"), phone)
	callExpecting(t, 200, token, admin.SetAlertDestination.For("second"), void)
	callExpecting(t, 404, token, admin.RemoveAlertDestination.For("missing"), nil)
	callExpecting(t, 200, h.operator, admin.RemoveAlertDestination.For("phone"), nil)
}

func TestMetricsNameBucketsOnlyWithToken(t *testing.T) {
	h := startHousehold(t)
	token := h.createToken(t, h.operator, "prometheus", "metrics")
	h.meter.Gauge("replication_pending_changes", 1, "bucket", DevBucket)
	for header, want := range map[string]bool{"": false, "Authorization: Bearer " + token.bearer: true} {
		got := sendExpecting(t, 200, "GET", token.base+"/metrics", header, "")
		if strings.Contains(got, DevBucket+`"`) != want || !strings.Contains(got, "granary_ready") {
			t.Errorf("with a token: %v: wrong series", want)
		}
	}
	sendExpecting(t, 401, "GET", token.base+"/metrics", "Authorization: Bearer wrong", "")
}

func TestUnverifiedAddressNamesNoUser(t *testing.T) {
	h := startHousehold(t)
	callExpecting(t, 200, h.operator, admin.SetProvider.For("home"),
		peopleapi.SetProviderRequest{
			ClientSecret: "secret",
			ProviderSettings: peopleapi.ProviderSettings{
				Issuer:        h.provider.Issuer,
				ClientID:      "console",
				UsernameClaim: "email",
			},
		})
	for _, status := range []int{403, 200} {
		h.signInWithClaims(t, status, map[string]any{
			"sub":            "1",
			"groups":         "family",
			"email":          "anna@example.org",
			"email_verified": status == 200,
		})
	}
}

func TestDenyStopsNewCredentials(t *testing.T) {
	h := startHousehold(t)
	anna := h.signIn(t, 200, "1", "anna", "family")
	key := callExpecting(t, 200, anna, admin.CreateMyKey, peopleapi.CreateMyKeyRequest{Name: "laptop"})
	if _, err := h.node.Identities().CreateIdentity(t.Context(), identity.Key{
		ID:     "role/ci",
		Groups: []identity.KeyID{"group/family"},
		Trust: []identity.TrustRule{{
			Issuer: h.provider.Issuer,
			Claims: map[string]string{"sub": "job"},
		}},
	}); err != nil {
		t.Fatal(err)
	}
	assumeRole := credentials.STSAssumeRole{
		STSEndpoint: h.S3URL(),
		Options:     credentials.STSAssumeRoleOptions{AccessKey: key.ID, SecretKey: key.Secret},
	}
	form := url.Values{
		"Action":           {"AssumeRoleWithWebIdentity"},
		"RoleArn":          {"arn:aws:iam::1:role/ci"},
		"WebIdentityToken": {h.provider.Sign(map[string]any{"sub": "job", "aud": "granary"})},
	}

	const ifLocal = `"Resource":"*","Condition":{"IpAddress":{"aws:SourceIp":"127.0.0.1"}}`
	for _, c := range []struct {
		deny                               string
		assumeRole, webIdentity, createKey int
	}{
		{deny: `"Action":"s3:*","Resource":"*"`, assumeRole: 200, webIdentity: 200, createKey: 200},
		{deny: `"Action":"sts:AssumeRole","Resource":"*"`, assumeRole: 403, webIdentity: 200, createKey: 200},
		{deny: `"Action":"sts:*"`, assumeRole: 403, webIdentity: 403, createKey: 200},
		{
			deny:        `"Action":"sts:*","Resource":"arn:aws:iam::123456789012:role/ci"`,
			assumeRole:  200,
			webIdentity: 403,
			createKey:   200,
		},
		{deny: `"Action":["sts:*","iam:*"],` + ifLocal, assumeRole: 403, webIdentity: 403, createKey: 403},
		{
			deny:        `"Action":["sts:*","iam:*"],` + strings.Replace(ifLocal, "Ip", "NotIp", 1),
			assumeRole:  200,
			webIdentity: 200,
			createKey:   200,
		},
		{deny: `"NotAction":"s3:GetObject","Resource":"*"`, assumeRole: 403, webIdentity: 200, createKey: 200},
		{deny: `"Action":"admin:CreateServiceAccount"`, assumeRole: 200, webIdentity: 200, createKey: 403},
	} {
		t.Log(c.deny)
		h.changeIdentity(t, "group/family",
			peopleapi.IdentityChange{Policy: new(`{"Statement":{"Effect":"Deny",` + c.deny + `}}`)})
		if _, err := assumeRole.RetrieveWithCredContext(nil); (err == nil) != (c.assumeRole == 200) {
			t.Errorf("AssumeRole: %v", err)
		}
		sendExpecting(t, c.webIdentity, "POST", h.S3URL(), "", form.Encode())
		callExpecting(t, c.createKey, anna, admin.CreateMyKey, peopleapi.CreateMyKeyRequest{Name: "phone"})
	}
}
