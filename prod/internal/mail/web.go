package mail

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	_ "embed"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"html/template"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"granary/core/api/audit"
	"granary/core/api/redact"
	"granary/core/lib/weakpassword"
	"granary/core/mail"
	"granary/core/rt"
)

const (
	// webProtocol names the account page in the audit log and in metrics.
	webProtocol = "account"
	// webSessionTTL is how long a rendered page can be submitted.
	webSessionTTL = 15 * time.Minute
	// passwordLenMin is the minimum number of characters in a password that users choose on the account page.
	passwordLenMin = 12
	formSizeMax    = 64 << 10
)

//go:embed web.html
var accountPageSource string

var accountPageTemplate = template.Must(template.New("").Parse(accountPageSource))

// WebConfig holds the endpoints that a web handler announces to mail clients. Without IMAP, it announces none.
type WebConfig struct{ IMAP, SMTP *Endpoint }

type webHandler struct {
	*Server
	WebConfig
	sessionCipher cipher.AEAD
}

// WebHandler returns the handler of the account page, on which users manage their passwords, rules and
// vacation reply, and of the documents from which mail clients configure themselves.
//
// The page has no scripts and no cookies. Each form carries the user's credentials, encrypted with a key that
// exists only in this process, so other sites cannot forge a request.
func (s *Server) WebHandler(c WebConfig) http.Handler {
	block, err := aes.NewCipher(s.Env.Secret(keySize))
	if err != nil {
		rt.Break("mail: %v", err)
	}
	sessions, _ := cipher.NewGCMWithRandomNonce(block) // cannot fail for AES
	return &webHandler{s, c, sessions}
}

// webSession is the content of the hidden field that authenticates a form.
type webSession struct {
	Address, Password string
	Expiry            time.Duration
}

func (h *webHandler) sealSession(s webSession) string {
	s.Expiry = h.Env.Now() + webSessionTTL
	plain, _ := json.Marshal(s) // cannot fail for strings and numbers
	return base64.RawURLEncoding.EncodeToString(h.sessionCipher.Seal(nil, nil, plain, nil))
}

func (h *webHandler) openSession(text string) (s webSession, ok bool) {
	sealed, _ := base64.RawURLEncoding.DecodeString(text) // Open rejects a malformed value
	plain, err := h.sessionCipher.Open(nil, nil, sealed, nil)
	return s, err == nil && json.Unmarshal(plain, &s) == nil && h.Env.Now() < s.Expiry
}

// accountPage holds the values of web.html. Without a Session, it shows the sign-in form.
type accountPage struct {
	WebConfig
	Notice, Problem  string
	Session, Address string
	DevicePassword   string // shown once
	Devices          []string
	Rules            []mail.Rule
	Mailboxes        []mail.MailboxInfo
	Vacation         mail.Vacation
	FirstDay         string
	LastDay          string
}

// MailboxName returns the name of a mailbox, or "" if it has been deleted.
func (p accountPage) MailboxName(id mail.MailboxID) string {
	for _, box := range p.Mailboxes {
		if box.ID == id {
			return box.Name
		}
	}
	return ""
}

// webClient is the remote end of an HTTP request.
type webClient struct{ addr net.Addr }

// RemoteAddr implements remoteEnd.
func (c webClient) RemoteAddr() net.Addr { return c.addr }

// ServeHTTP implements http.Handler.
func (h *webHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Security-Policy",
		"default-src 'none'; style-src 'unsafe-inline'; form-action 'self'; frame-ancestors 'none'")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	r.Body = http.MaxBytesReader(w, r.Body, formSizeMax)
	if h.serveAutoconfig(w, r) {
		return
	}

	from, _ := netip.ParseAddrPort(r.RemoteAddr) // an unknown address counts as remote
	client := webClient{net.TCPAddrFromAddrPort(from)}
	page := accountPage{WebConfig: h.WebConfig}
	status := http.StatusOK
	switch {
	case r.URL.Path != "/":
		http.NotFound(w, r)
		return
	case r.TLS == nil && !isLocalConn(client):
		http.Error(w, "The account page requires HTTPS.", http.StatusForbidden)
		return
	case r.Method != http.MethodPost:
	case new(http.CrossOriginProtection).Check(r) != nil:
		// Any page can make its visitor's browser submit wrong passwords, which would lock out their mail programs.
		status, page.Problem = http.StatusForbidden, "The form was sent by another site: sign in here."
	case r.ParseForm() != nil:
		status, page.Problem = http.StatusBadRequest, "The form is too large or malformed."
	default:
		status, page.Problem = h.describeError(h.runAsNodeTask(func(ctx context.Context) error {
			return h.submitForm(ctx, client, r.PostForm, &page)
		}))
	}

	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(status)
	accountPageTemplate.Execute(w, page)
}

// Errors of the account page.
var (
	errSessionExpired = errors.New("this page has expired: sign in again")
	errDevicePassword = errors.New("a device password cannot change settings: sign in with your main password")
)

// describeError returns the HTTP status and the message for the result of a form.
func (h *webHandler) describeError(err error) (status int, text string) {
	switch {
	case err == nil:
		return http.StatusOK, ""
	case errors.Is(err, mail.ErrPassword), errors.Is(err, errSessionExpired), errors.Is(err, errDevicePassword):
		status = http.StatusForbidden
	case errors.Is(err, errTooManyFailures):
		status = http.StatusTooManyRequests
	case errors.Is(err, mail.ErrInvalid), errors.Is(err, mail.ErrExists), errors.Is(err, mail.ErrLimit),
		errors.Is(err, mail.ErrNoMailbox):
		status = http.StatusBadRequest
	default:
		remark := redact.Log(h.Env, "mail account page failed", "err", err)
		return http.StatusServiceUnavailable, "The mail store is unavailable. A change may still take effect: " +
			"sign in later to check, and if you changed your password, try both." + remark
	}
	text = err.Error()
	return status, strings.ToUpper(text[:1]) + text[1:] + "."
}

// submitForm authenticates a form, applies the change that it requests, and fills in the resulting page.
func (h *webHandler) submitForm(ctx context.Context, client webClient, form url.Values, page *accountPage) error {
	session, ok := webSession{Address: strings.TrimSpace(form.Get("address")), Password: form.Get("password")}, true
	if form.Has("session") {
		if session, ok = h.openSession(form.Get("session")); !ok {
			return errSessionExpired
		}
	}

	account, err := h.logIn(ctx, webProtocol, client, session.Address, session.Password)
	if err != nil {
		return err
	}
	defer account.Close()

	// A device's password gives access to the mail, but must not be enough to change the account.
	if !account.IsOwnerPassword(session.Password) {
		return errDevicePassword
	}

	action := form.Get("action")
	if action == "ChangePassword" {
		// The holder of an open page can guess the password here, so this check is limited and logged like a login.
		confirmed, err := h.logIn(ctx, webProtocol, client, session.Address, form.Get("current"))
		if err != nil {
			return err
		}
		confirmed.Close()
	}

	if action != "" {
		err = applyAction(ctx, account, &session, form, page)
	}
	if action != "" && err == nil {
		h.Audit(audit.Entry{
			API:       webProtocol,
			From:      client.addr.String(),
			Key:       account.Address(),
			Verified:  true,
			Operation: action,
			Status:    http.StatusOK,
		})
	}

	// The page shows the settings even after a failed action.
	if loadErr := page.loadSettings(ctx, account); loadErr != nil {
		return errors.Join(err, loadErr)
	}
	if errors.Is(err, mail.ErrPassword) {
		return err // a wrong password gets no session
	}
	page.Session = h.sealSession(session)
	return err
}

// applyAction makes the change that a form requests.
func applyAction(ctx context.Context, a *mail.Account, s *webSession, form url.Values, page *accountPage) (err error) {
	box, _ := strconv.ParseUint(form.Get("mailbox"), 10, 64) // no mailbox has the ID 0
	rule := mail.Rule{
		Field:       strings.TrimSpace(form.Get("field")),
		Contains:    strings.TrimSpace(form.Get("contains")),
		Mailbox:     mail.MailboxID(box),
		IncludeSpam: form.Get("spam") == "true",
	}
	device, notice := form.Get("device"), "Saved."
	switch next := form.Get("new"); form.Get("action") {
	case "ChangePassword":
		if utf8.RuneCountInString(next) < passwordLenMin || next != form.Get("again") {
			return fmt.Errorf("%w password: enter the same one twice, with at least %d characters", mail.ErrInvalid,
				passwordLenMin)
		} else if form.Get("current") != s.Password {
			return fmt.Errorf("%w: enter the password with which you signed in", mail.ErrPassword)
		}
		user, _, _ := strings.Cut(a.Address(), "@")
		if err := weakpassword.Check(next, a.Address(), user); err != nil {
			return fmt.Errorf("%w password: %w", mail.ErrInvalid, err)
		}
		if err = a.ChangePassword(ctx, s.Password, next); err == nil {
			s.Password, notice = next, "Your password has been changed. Device passwords remain valid."
		}
	case "AddDevice":
		page.DevicePassword, err = a.AddDevicePassword(ctx, s.Password, strings.TrimSpace(device))
	case "RevokeDevice":
		notice, err = "The device loses access within about a minute.", a.RevokeDevicePassword(ctx, s.Password, device)
	case "AddRule":
		err = a.AddRule(ctx, rule)
	case "RemoveRule":
		err = a.RemoveRule(ctx, rule)
	case "SetVacation":
		v := mail.Vacation{Subject: form.Get("subject"), Text: form.Get("text")}
		if v.Start, err = parseDay(form.Get("first"), 0); err == nil {
			v.End, err = parseDay(form.Get("last"), 1)
		}
		if err == nil {
			err = a.SetVacation(ctx, v)
		}
	case "EndVacation":
		err = a.SetVacation(ctx, mail.Vacation{})
	default:
		err = fmt.Errorf("%w action", mail.ErrInvalid)
	}
	if err == nil {
		page.Notice = notice
	}
	return err
}

// parseDay returns the Unix time of the midnight in UTC that is some days after a date, or 0 for no date.
func parseDay(date string, days int) (int64, error) {
	if date == "" {
		return 0, nil
	}
	t, err := time.Parse(time.DateOnly, date)
	if err != nil {
		return 0, fmt.Errorf("%w date: expected YYYY-MM-DD", mail.ErrInvalid)
	}
	return t.AddDate(0, 0, days).Unix(), nil
}

func (p *accountPage) loadSettings(ctx context.Context, a *mail.Account) (err error) {
	p.Address, p.Devices = a.Address(), a.Devices()
	if p.Rules, err = a.Rules(ctx); err != nil {
		return err
	}
	if p.Mailboxes, err = a.Mailboxes(ctx); err != nil {
		return err
	}
	p.Vacation, err = a.Vacation(ctx)
	if p.Vacation.Start != 0 {
		p.FirstDay = time.Unix(p.Vacation.Start, 0).UTC().Format(time.DateOnly)
	}
	if p.Vacation.End != 0 {
		p.LastDay = time.Unix(p.Vacation.End-1, 0).UTC().Format(time.DateOnly)
	}
	return err
}
