package daemon

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/peopleapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/store/identity"
	"granary/sim/outside"
	"granary/sim/testtier"
)

const homePolicy = `{"Version":"2012-10-17","Statement":[
	{"Effect":"Allow","Action":["s3:GetObject","s3:PutObject"],"Resource":"arn:aws:s3:::demo/${aws:username}/*"},
	{"Effect":"Allow","Action":"s3:ListBucket","Resource":"arn:aws:s3:::demo",
	 "Condition":{"StringLike":{"s3:prefix":"${aws:username}/*"}}}]}`

// bearerClient is a client of the admin API with a bearer token.
type bearerClient struct {
	http         *http.Client
	base, bearer string
}

func (c bearerClient) String() string { return c.base }

func (c bearerClient) Send(r *http.Request) (resp *http.Response, err error) {
	if r.URL, err = url.Parse(c.base + r.URL.String()); err != nil {
		return nil, err
	}
	r.Header.Set("Authorization", "Bearer "+c.bearer)
	return c.http.Do(r)
}

// callExpecting runs an operation, and fails unless it has the given status.
func callExpecting[In, Out any](t *testing.T, status int, c route.Client, op route.Operation[In, Out], in In) (
	out Out) {
	t.Helper()
	err := op.Call(t.Context(), c, in, &out)
	if e, _ := errors.AsType[*route.Error](err); (e == nil && (err != nil || status != 200)) ||
		(e != nil && e.Status != status) {
		t.Fatalf("got %v, want status %d", err, status)
	}
	return out
}

// sendExpecting sends a request with one header, fails unless it has the given status, and returns the response body.
func sendExpecting(t *testing.T, status int, method, target, header, body string) string {
	t.Helper()
	r, _ := http.NewRequest(method, target, strings.NewReader(body))
	if name, value, ok := strings.Cut(header, ": "); ok {
		r.Header.Set(name, value)
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	got, _ := io.ReadAll(resp.Body)
	if resp.StatusCode != status {
		t.Fatalf("%s %s: %s %s, want status %d", method, target, resp.Status, got, status)
	}
	return string(got)
}

// signInFixture is a store with a provider, whose group family has home folders and whose group staff can
// read the status.
type signInFixture struct {
	*Daemon
	provider *outside.Provider
	operator route.Client
}

func startHousehold(t *testing.T) signInFixture {
	testtier.SkipSlow(t)
	d, _ := startConsole(t)
	p := &outside.Provider{Now: time.Now, ClientID: "console", ClientSecret: "secret"}
	server := httptest.NewUnstartedServer(p)
	p.Issuer = "http://" + server.Listener.Addr().String()
	server.Start()
	t.Cleanup(server.Close)
	h := signInFixture{d, p, bearerClient{overSocket(d), "http://admin", ""}}
	callExpecting(t, 200, h.operator, admin.SetProvider.For("home"),
		peopleapi.SetProviderRequest{
			ClientSecret:     "secret",
			ProviderSettings: peopleapi.ProviderSettings{Issuer: p.Issuer, ClientID: "console", Audience: "granary"},
		})
	for _, g := range []identity.Key{{ID: "group/family", Policy: homePolicy}, {ID: "group/staff", Scope: "read"}} {
		g.Trust = []identity.TrustRule{{Issuer: p.Issuer, Claims: map[string]string{"groups": g.ID.Name()}}}
		if _, err := d.node.Identities().CreateIdentity(t.Context(), g); err != nil {
			t.Fatal(err)
		}
	}
	return h
}

// signIn signs a person in, and expects the given status.
func (f signInFixture) signIn(t *testing.T, status int, subject, name string, groups ...any) bearerClient {
	t.Helper()
	return f.signInWithClaims(t, status, map[string]any{"sub": subject, "preferred_username": name, "groups": groups})
}

func (f signInFixture) signInWithClaims(t *testing.T, status int, claims map[string]any) bearerClient {
	t.Helper()
	c, verifier := bearerClient{http.DefaultClient, f.consoleURLs().URL, ""}, strings.Repeat("v", 43)
	start := callExpecting(t, 200, c, admin.StartLogin, peopleapi.StartLoginRequest{Verifier: verifier})
	code := f.provider.Authorize(start.URL, claims)
	c.bearer = callExpecting(t, status, c, admin.FinishLogin, peopleapi.FinishLoginRequest{
		Code:     code,
		Verifier: verifier,
	}).Secret
	return c
}

// useFile presigns a request as a person and sends it.
func useFile(t *testing.T, status int, c route.Client, op, object string) string {
	t.Helper()
	r := callExpecting(t, 200, c, admin.PresignMyURL.For("demo"), accessapi.PresignQuery{Op: op, Object: object})
	return sendExpecting(t, status, r.Method, r.URL, "", map[string]string{"put": "content of " + object}[op])
}

func TestPeopleReachOnlyWhatIsTheirs(t *testing.T) {
	h := startHousehold(t)
	anna, ben := h.signIn(t, 200, "1", "Anna", "family"), h.signIn(t, 200, "2", "ben", "family", "staff")
	h.signIn(t, 403, "3", "carl", "guests")
	h.signIn(t, 403, "4", "anna", "family")
	h.signIn(t, 403, "5", "\u212Aim", "family")
	useFile(t, 200, anna, "put", "anna/a")
	useFile(t, 403, ben, "get", "anna/a")
	useFile(t, 403, ben, "list", "anna/")
	callExpecting(t, 400, ben, admin.PresignMyURL.For("demo"), accessapi.PresignQuery{
		Op:     "get",
		Object: "anna/a",
		Key:    h.DevCredentials().KeyID,
	})

	key := callExpecting(t, 200, anna, admin.CreateMyKey, peopleapi.CreateMyKeyRequest{Name: "phone"})
	if own := callExpecting(t, 200, anna, admin.ListMyKeys, nil); len(own) != 1 || own[0].Secret != "" {
		t.Errorf("anna's keys: %+v", own)
	}
	if others := callExpecting(t, 200, ben, admin.ListMyKeys, nil); len(others) != 0 {
		t.Errorf("ben's keys: %+v", others)
	}
	for _, id := range []string{key.ID, "user/anna", "user/ben", "group/staff", h.DevCredentials().KeyID} {
		callExpecting(t, 404, ben, admin.DeleteMyKey.For(id), nil)
		callExpecting(t, 404, ben, admin.DeleteMyShareLink.For(id), nil)
	}
	for _, d := range admin.Operations() {
		for _, p := range []struct {
			bearerClient
			has route.Scope
		}{
			{bearerClient: anna, has: route.ScopeNone},
			{bearerClient: ben, has: route.ScopeRead},
		} {
			if d.Scope > max(p.has, route.ScopeMetrics) && d.Scope != route.ScopeUser {
				sendExpecting(t, 403, d.Method, p.base+d.Path, "Authorization: Bearer "+p.bearer, "")
			}
		}
	}
	callExpecting(t, 200, ben, admin.GetStatus, statusapi.StatusQuery{})
	callExpecting(t, 403, h.operator, admin.ListMyKeys, nil)

	var refusal *route.Error // invalid requests count too, and write nothing
	for i := 0; i < 100 && (refusal == nil || refusal.Status == 400); i++ {
		errors.As(admin.CreateMyShareLink.Call(t.Context(), ben, peopleapi.CreateMyShareLinkRequest{}, nil), &refusal)
	}
	if refusal == nil || refusal.Status != http.StatusTooManyRequests {
		t.Errorf("100 requests for a link at once: %v", refusal)
	}

	elsewhere := h.signIn(t, 200, "2", "ben", "family", "staff")
	callExpecting(t, 200, ben, admin.SignOut, nil)
	callExpecting(t, 401, ben, admin.GetMyAccount, nil)
	callExpecting(t, 200, elsewhere, admin.GetMyAccount, nil)
	ben = h.signIn(t, 200, "2", "ben", "family", "staff")
	h.signIn(t, 200, "2", "renamed", "family") // the provider has removed ben from staff
	callExpecting(t, 403, ben, admin.GetStatus, statusapi.StatusQuery{})
	callExpecting(t, 200, anna, admin.EndMySessions, nil)
	callExpecting(t, 401, anna, admin.GetMyAccount, nil)
	callExpecting(t, 200, h.operator, admin.RemoveProvider.For("home"), nil)
	callExpecting(t, 401, ben, admin.GetMyAccount, nil)
}

// The provider sends a person back to the configured console, whatever address the request claims to come from.
func TestSignInReturnsToTheConfiguredURL(t *testing.T) {
	h := startHousehold(t)
	console := h.consoleURLs().URL
	for _, header := range []string{"X-Forwarded-Host: other.example", "Referer: https://other.example/"} {
		got := sendExpecting(t, 200, "POST", console+"/v1/login", header, `{"verifier":"`+strings.Repeat("v", 43)+`"}`)
		if !strings.Contains(got, "redirect_uri="+url.QueryEscape(console+"/")) || strings.Contains(got, "other.") {
			t.Errorf("with %s: %s", header, got)
		}
	}
}

// signedByLink is the response of the share endpoint.
type signedByLink struct {
	URL    string
	Fields [][2]string
}

func useLink(t *testing.T, status int, link, op, path string) (out signedByLink) {
	t.Helper()
	endpoint, code, _ := strings.Cut(link, "#")
	body, _ := json.Marshal(map[string]string{"op": op, "path": path})
	response := sendExpecting(t, status, "POST", endpoint, "Authorization: Bearer "+code, string(body))
	json.Unmarshal([]byte(response), &out)
	out.URL = strings.TrimSuffix(endpoint, "/.share") + out.URL
	return out
}

// upload posts a file with the signed form, optionally under another object key.
func (s signedByLink) upload(t *testing.T, status int, key, content string) {
	t.Helper()
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	for _, f := range s.Fields {
		if f[0] == "key" && key != "" {
			f[1] = key
		}
		form.WriteField(f[0], f[1])
	}
	file, _ := form.CreateFormFile("file", "name")
	io.WriteString(file, content)
	form.Close()
	sendExpecting(t, status, "POST", s.URL, "Content-Type: "+form.FormDataContentType(), body.String())
}

func TestShareLinksStayInTheirFolder(t *testing.T) {
	h := startHousehold(t)
	anna := h.signIn(t, 200, "1", "anna", "family")
	useFile(t, 200, anna, "put", "anna/trip/a")
	useFile(t, 200, anna, "put", "anna/private")
	create := func(status int, s peopleapi.ShareSettings) peopleapi.ShareLink {
		s.Bucket = "demo"
		return callExpecting(t, status, anna, admin.CreateMyShareLink,
			peopleapi.CreateMyShareLinkRequest{ShareSettings: s, ValidSeconds: 60})
	}
	create(403, peopleapi.ShareSettings{Prefix: "ben/"})
	create(400, peopleapi.ShareSettings{Prefix: "anna/trip"})
	read := create(200, peopleapi.ShareSettings{Prefix: "anna/trip/"})
	inbox := create(200, peopleapi.ShareSettings{Prefix: "anna/trip/", Upload: true, FileBytesMax: 4})

	download := useLink(t, 200, read.URL, "download", "a").URL
	if got := sendExpecting(t, 200, "GET", download, "", ""); got != "content of anna/trip/a" {
		t.Errorf("downloaded %q", got)
	}
	useLink(t, 400, read.URL, "download", "../private")
	useLink(t, 403, read.URL, "upload", "b")
	useLink(t, 403, read.URL+"x", "describe", "")
	useLink(t, 403, strings.Replace(read.URL, read.ID, inbox.ID, 1), "describe", "")
	useLink(t, 403, inbox.URL, "list", "")
	useLink(t, 403, inbox.URL, "download", "a")
	useLink(t, 400, inbox.URL, "upload", "../a")
	form := useLink(t, 200, inbox.URL, "upload", "a")
	form.upload(t, 403, "anna/trip/a", "four")
	form.upload(t, 400, "", "five!")
	form.upload(t, 204, "", "four")
	listing := sendExpecting(t, 200, "GET", useLink(t, 200, read.URL, "list", "").URL, "", "")
	if strings.Count(listing, "<CommonPrefixes>") != 0 || strings.Count(listing, "<Key>") != 2 {
		t.Errorf("want the upload next to the file with the same name: %s", listing)
	}
	for _, l := range callExpecting(t, 200, h.operator, admin.ListShareLinks, nil) {
		if l.URL != "" {
			t.Errorf("the list for the scope read reveals %s", l.URL)
		}
	}

	callExpecting(t, 200, anna, admin.DeleteMyShareLink.For(inbox.ID), nil)
	form.upload(t, 403, "", "four")
	if _, err := h.node.Identities().UpdateIdentity(t.Context(), "user/anna", func(k *identity.Key) error {
		k.Disabled = true
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	sendExpecting(t, 403, "GET", download, "", "")
	useLink(t, 403, read.URL, "describe", "")
	callExpecting(t, 401, anna, admin.GetMyAccount, nil)
	h.signIn(t, 403, "1", "anna", "family")
}

func TestAssumeRoleWithWebIdentity(t *testing.T) {
	h := startHousehold(t)
	if _, err := h.node.Identities().CreateIdentity(t.Context(),
		identity.Key{
			ID: "role/deploy",
			Trust: []identity.TrustRule{
				{Issuer: h.provider.Issuer, Claims: map[string]string{"sub": "repo:acme/site:*"}}},
		}); err != nil {
		t.Fatal(err)
	}
	stranger := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		t.Error("the node contacted an issuer that is not configured")
	}))
	defer stranger.Close()
	for _, c := range []struct {
		role, claim string
		value       any
		status      int
		want        string
	}{
		{role: "deploy", claim: "aud", value: "granary", status: 200, want: "assumed-role/deploy/job</Arn>"},
		{role: "deploy", claim: "sub", value: "repo:acme/other:main", status: 403, want: "repo:acme/other:main"},
		{role: "missing", claim: "aud", value: "granary", status: 403, want: "repo:acme/site:main"},
		{
			role:   "deploy",
			claim:  "aud",
			value:  "console",
			status: 400,
			want:   "InvalidIdentityToken", // an ID token of a sign-in
		},
		{role: "deploy", claim: "iss", value: stranger.URL, status: 400, want: "InvalidIdentityToken"},
		{role: "deploy", claim: "exp", value: 1, status: 400, want: "ExpiredTokenException"},
		{role: "../group/family", claim: "aud", value: "granary", status: 400, want: "ValidationError"},
	} {
		claims := map[string]any{"sub": "repo:acme/site:main", "aud": "granary"}
		claims[c.claim] = c.value
		form := url.Values{
			"Action":           {"AssumeRoleWithWebIdentity"},
			"RoleArn":          {"arn:aws:iam::1:role/" + c.role},
			"RoleSessionName":  {"job"},
			"WebIdentityToken": {h.provider.Sign(claims) + "\n"},
		}
		if got := sendExpecting(t, c.status, "POST", h.S3URL(), "", form.Encode()); !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}
