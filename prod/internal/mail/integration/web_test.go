package integration

import (
	"encoding/xml"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"granary/prod/internal/config"
	"granary/prod/internal/mail"
)

// TestAccountPage checks that users change their own settings, that a device password or a forged form
// changes none, and that LMTP then files mail and sends one vacation reply.
func TestAccountPage(t *testing.T) {
	r := newRig(t, nil)
	h, session := r.server.WebHandler(mail.WebConfig{}), ""
	post := func(origin string, status int, form string) string {
		t.Helper()
		if !strings.Contains(form, "address=") {
			form += "&session=" + session
		}
		req, w := httptest.NewRequest("POST", origin+"/", strings.NewReader(form)), httptest.NewRecorder()
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		if h.ServeHTTP(w, req); w.Code != status {
			t.Fatalf("%s: status %d, want %d\n%s", form, w.Code, status, w.Body)
		}
		if m := regexp.MustCompile(`name="session" value="(.*?)"`).FindStringSubmatch(w.Body.String()); m != nil {
			session = m[1]
		}
		return w.Body.String()
	}
	const site, signIn = "https://mail.example.org", "address=" + alice + "&password="
	post("http://mail.example.org", 403, signIn+password)
	post(site, 403, signIn+"wrong")
	post(site, 403, "action=AddDevice&device=forged")
	post(site, 200, signIn+password)
	phone := regexp.MustCompile(`<code>(.*)</code>`).FindStringSubmatch(post(site, 200, "action=AddDevice&device=a"))[1]
	post(site, 403, signIn+phone)
	must(r.store.Login(t.Context(), alice, phone)).Close()
	post(site, 200, "action=RevokeDevice&device=a")
	if _, err := r.store.Login(t.Context(), alice, phone); err == nil {
		t.Error("a revoked password is accepted")
	}
	page := post(site, 200, "action=AddRule&field=Subject&mailbox=2&contains="+url.QueryEscape("<b>"))
	if !strings.Contains(page, "“&lt;b&gt;”") || !strings.HasSuffix(page, "</html>\n") {
		t.Errorf("the page lacks the escaped rule, or is incomplete:\n%s", page)
	}
	post(site, 400, "action=SetVacation&text=Away&last=2001-01-01")
	post(site, 200, "action=SetVacation&text=Away")
	lmtp := r.smtp(r.dial(config.LMTP, near), "LHLO")
	for range 2 {
		lmtp.send(bob, alice, "To: "+alice+"\r\nSubject: <b>\r\n\r\n", 250)
	}
	lmtp.say("QUIT", 221)
	if n := len(messagesOf(r.imap(alice), "Archive")); n != 2 {
		t.Errorf("Archive has %d messages, want 2", n)
	}
	if got := r.inbox(bob); len(got) != 1 || !strings.HasSuffix(got[0], "\r\n\r\nAway\r\n") {
		t.Errorf("replies: %q", got)
	}
	const change = "action=ChangePassword&new=a-long-password&again=a-long-password&current="
	post(site, 400, "action=ChangePassword&new=short&again=short&current="+password)
	post(site, 400, "action=ChangePassword&new=password1234&again=password1234&current="+password)
	post(site, 403, change+"wrong")
	before := session
	post(site, 200, change+password)
	post(site, 200, "action=EndVacation")
	session = before
	post(site, 403, "action=EndVacation")
}

// TestAutoconfiguration checks that each client's document is well-formed and has the endpoints.
func TestAutoconfiguration(t *testing.T) {
	imap, smtp := mail.PickEndpoints("mail.example.org",
		map[string]string{config.IMAPS: ":993", config.IMAP: ":143", config.Submission: ":587"})
	h := newRig(t, nil).server.WebHandler(mail.WebConfig{IMAP: imap, SMTP: smtp})
	const request = `<Autodiscover><Request><EMailAddress>a&amp;b@example.org</EMailAddress></Request></Autodiscover>`
	for path, wanted := range map[string][]string{
		"/mail/config-v1.1.xml": {
			"<domain>example.org<", "<port>993<", "<socketType>SSL<", "<socketType>STARTTLS<"},
		"/Autodiscover/Autodiscover.xml": {
			"<LoginName>a&amp;b@example.org<", "<Port>587<", "<Encryption>TLS<"},
		"/mail.mobileconfig?emailaddress=a%26b@example.org": {
			"<integer>993<", "UseSSL</key><true/>"},
	} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest("POST", "https://autoconfig.example.org"+path, strings.NewReader(request)))
		if err := xml.Unmarshal(w.Body.Bytes(), new(struct{})); err != nil || w.Code != http.StatusOK {
			t.Errorf("%s: status %d, %v", path, w.Code, err)
		}
		for _, text := range wanted {
			if !strings.Contains(w.Body.String(), text) {
				t.Errorf("%s lacks %s:\n%s", path, text, w.Body)
			}
		}
	}
}

// TestAccountPageCountsCheckedPasswords checks that a password counts against the limit of failed logins if and only
// if the page reveals whether it is right.
func TestAccountPageCountsCheckedPasswords(t *testing.T) {
	h := newRig(t, nil).server.WebHandler(mail.WebConfig{})
	post := func(header, form string) *httptest.ResponseRecorder {
		req := httptest.NewRequest("POST", "https://mail.example.org/", strings.NewReader(form))
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		name, value, _ := strings.Cut(header, ": ")
		req.Header.Set(name, value)
		w := httptest.NewRecorder()
		h.ServeHTTP(w, req)
		return w
	}
	const (
		signIn  = "address=" + alice + "&password="
		own     = "Origin: https://mail.example.org"
		guesses = 12
	)

	for _, header := range []string{"Sec-Fetch-Site: cross-site", "Sec-Fetch-Site: same-site",
		"Origin: https://other.example", "Origin: null"} {
		if w := post(header, signIn+password); w.Code != http.StatusForbidden {
			t.Errorf("the right password with %s: status %d", header, w.Code)
		}
		for range guesses {
			post(header, signIn+"wrong")
		}
	}
	session := regexp.MustCompile(`name="session" value="(.*?)"`).FindStringSubmatch(
		post(own, signIn+password).Body.String())
	if session == nil {
		t.Fatal("the forms of other sites have locked the user out")
	}

	change := "action=ChangePassword&new=a-long-password&again=a-long-password&session=" + session[1] + "&current="
	for range guesses {
		post(own, change+"wrong")
	}
	if w := post(own, change+password); w.Code != http.StatusTooManyRequests {
		t.Errorf("after %d guesses of the current password: status %d", guesses, w.Code)
	}
}
