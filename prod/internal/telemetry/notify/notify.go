// Package notify delivers alerts to ntfy, mail servers, Matrix and webhooks.
//
// The first three use Shoutrrr and its URL syntax. Webhooks use the outbound HTTP client instead, because their
// body lists the alerts as JSON, and because every redirect must count as a failure.
package notify

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/nicholas-fedor/shoutrrr/pkg/services/chat/matrix"
	"github.com/nicholas-fedor/shoutrrr/pkg/services/email/smtp"
	"github.com/nicholas-fedor/shoutrrr/pkg/services/push/ntfy"
	"github.com/nicholas-fedor/shoutrrr/pkg/types"

	"granary/core/service/alert"
	"granary/prod/internal/network/outbound"
)

const (
	// requestTimeout limits an HTTP request.
	requestTimeout = 15 * time.Second
	// errorTextMax limits the characters of an error, which may quote a server's response.
	errorTextMax = 300
	redirectsMax = 10
)

// Sender implements alert.Sender. Create it with NewSender.
type Sender struct {
	webhooks *http.Client
	// services holds the clients for ntfy and Matrix, by the value of the option skiptlsverify.
	services map[bool]*http.Client
}

// NewSender returns a Sender. Its HTTP requests honor HTTP_PROXY, HTTPS_PROXY and NO_PROXY.
func NewSender() *Sender {
	s := &Sender{webhooks: outbound.NewHTTPClient(), services: map[bool]*http.Client{}}
	s.webhooks.Timeout = requestTimeout
	for _, skipVerify := range []bool{false, true} {
		client := outbound.NewHTTPClient()
		client.Timeout, client.CheckRedirect = requestTimeout, followMovedServer
		client.Transport.(*http.Transport).TLSClientConfig = &tls.Config{InsecureSkipVerify: skipVerify}
		s.services[skipVerify] = client
	}
	return s
}

// followMovedServer implements http.Client.CheckRedirect. It follows a redirect that repeats the request at another
// address, with its credentials. Any other may lead to a proxy's login page, which must neither receive the
// credentials nor count as a delivery.
func followMovedServer(r *http.Request, via []*http.Request) error {
	first, last := via[0], via[len(via)-1]
	isSameRequest := r.Method == first.Method && strings.HasSuffix(r.URL.Path, first.URL.Path)
	dropsTLS := last.URL.Scheme == "https" && r.URL.Scheme != "https"
	if !isSameRequest || dropsTLS || len(via) > redirectsMax {
		return http.ErrUseLastResponse
	}
	r.Header["Authorization"] = first.Header["Authorization"]
	return nil
}

// sendFunc sends a message to one destination.
type sendFunc func(context.Context, alert.Message) error

// Describe implements alert.Sender. It returns the scheme and the host.
func (s *Sender) Describe(rawURL string) (string, error) {
	u, err := parseURL(rawURL)
	if err != nil {
		return "", err
	}
	for _, recipientURL := range s.SplitRecipients(rawURL) {
		if err := guard(func() error { _, err := s.open(recipientURL); return err }); err != nil {
			return "", redact(err, u)
		}
	}
	return u.Scheme + "://" + u.Host, nil
}

// recipientOptions lists, by scheme, the options in which Shoutrrr accepts a list of recipients.
var recipientOptions = map[string][]string{smtp.Scheme: {"to", "toaddresses"}, matrix.Scheme: {"rooms", "room"}}

// SplitRecipients implements alert.Sender. Shoutrrr must be given one recipient at a time, because it reports a single
// result for all of them.
func (s *Sender) SplitRecipients(rawURL string) (urls []string) {
	u, err := parseURL(rawURL)
	if err != nil {
		return []string{rawURL} // Send reports the error
	}

	var recipients []string
	query, options := u.Query(), recipientOptions[u.Scheme]
	for _, name := range slices.Sorted(maps.Keys(query)) {
		if slices.Contains(options, strings.ToLower(name)) {
			recipients = append(recipients, strings.Split(strings.Join(query[name], ","), ",")...)
			query.Del(name)
		}
	}
	for _, recipient := range recipients {
		if !isBlank(recipient) {
			query.Set(options[0], recipient)
			u.RawQuery = query.Encode()
			urls = append(urls, u.String())
		}
	}
	if len(urls) == 0 {
		return []string{rawURL}
	}
	return urls
}

func isBlank(recipient string) bool { return strings.TrimSpace(recipient) == "" }

// Send implements alert.Sender.
func (s *Sender) Send(ctx context.Context, rawURL string, m alert.Message) error {
	u, err := parseURL(rawURL)
	if err != nil {
		return err
	}

	err = guard(func() error {
		send, err := s.open(rawURL)
		if err != nil {
			return err
		}
		return send(ctx, m)
	})
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("%s did not respond: %w", u.Host, ctx.Err())
	}
	return redact(err, u)
}

// guard turns a panic into an error, so that a library's fault does not stop the node.
func guard(f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("internal error: %v", p)
		}
	}()
	return f()
}

// parseURL parses a destination's URL. Its errors do not quote the URL.
func parseURL(rawURL string) (*url.URL, error) {
	u, err := url.Parse(rawURL)
	if err == nil {
		_, err = url.ParseQuery(u.RawQuery)
	}
	switch {
	case err != nil || u.Hostname() == "":
		return nil, errors.New("want a URL such as ntfy://HOST/TOPIC, with special characters percent-encoded")
	case strings.Contains(rawURL, "#"):
		return nil, errors.New("write # as %23 in the URL")
	}
	return u, nil
}

// normalizeURL rewrites the spellings that Shoutrrr refuses but used to accept, so that stored destinations
// keep working: surplus slashes around an ntfy topic, mail addresses without a domain, and an option in two cases.
func normalizeURL(u *url.URL) {
	if u.Scheme == ntfy.Scheme {
		u.Path = path.Clean("/" + u.Path)
	}
	query, normalized := u.Query(), url.Values{}
	if u.Scheme == smtp.Scheme {
		normalized.Set("clienthost", "auto") // the machine's name; some relays hang up on the default, "localhost"
	}
	for _, name := range slices.Sorted(maps.Keys(query)) {
		value := query.Get(name)
		name = strings.ToLower(name)
		isAddress := u.Scheme == smtp.Scheme && slices.Contains([]string{"from", "fromaddress", "to"}, name)
		if isAddress && !isBlank(value) && !strings.Contains(value, "@") {
			value = strings.TrimSpace(value) + "@localhost"
		}
		normalized.Set(name, value)
	}
	u.RawQuery = normalized.Encode()
}

// open validates the URL of one recipient, and returns the function that sends to it. It contacts no server.
func (s *Sender) open(rawURL string) (sendFunc, error) {
	u, err := parseURL(rawURL)
	if err != nil {
		return nil, err
	}
	if u.Scheme == "http" || u.Scheme == "https" {
		return func(ctx context.Context, m alert.Message) error { return s.post(ctx, u.String(), m) }, nil
	}

	normalizeURL(u)
	switch u.Scheme {
	case ntfy.Scheme:
		service := &ntfy.Service{}
		if err := service.Initialize(u, nil); err != nil {
			return nil, err
		}
		service.SetHTTPClient(s.services[service.Config.SkipTLSVerify])
		return sendWithTitle(service, service.Config.Title), nil
	case smtp.Scheme:
		service := &smtp.Service{}
		if err := service.Initialize(u, nil); err != nil {
			return nil, err
		}
		return sendWithTitle(service, service.Config.Subject), nil
	case matrix.Scheme:
		return s.openMatrix(u)
	}
	return nil, errors.New("the URL must start with ntfy://, smtp://, matrix://, https:// or http://")
}

// sendWithTitle returns the sendFunc of a service whose messages have titles. A title in the URL becomes a prefix,
// by which operators tell clusters apart.
func sendWithTitle(service types.ContextSender, prefix string) sendFunc {
	return func(ctx context.Context, m alert.Message) error {
		title := strings.TrimSpace(prefix + " " + m.Title)
		return service.SendContext(ctx, m.Text, &types.Params{types.TitleKey: title})
	}
}

func (s *Sender) openMatrix(u *url.URL) (sendFunc, error) {
	// With a user name, every message would log in and leave a new session behind.
	if token, _ := u.User.Password(); token == "" || u.User.Username() != "" {
		return nil, errors.New("want an access token and no user name: matrix://:TOKEN@HOST/?rooms=ROOM")
	}
	service := &matrix.Service{}
	if err := service.Initialize(u, nil); err != nil {
		return nil, err
	}
	// Without a room, Shoutrrr sends the message to every room that the account has joined.
	if rooms := strings.Join(service.Config.Rooms, ""); isBlank(rooms) {
		return nil, errors.New("want a room: matrix://:TOKEN@HOST/?rooms=ROOM")
	}
	service.SetHTTPClient(s.services[service.Config.SkipTLSVerify])
	return sendWithTitle(service, service.Config.Title), nil
}

// post sends a message to a webhook. Credentials in the URL become basic authentication.
func (s *Sender) post(ctx context.Context, target string, m alert.Message) error {
	body, err := json.Marshal(m)
	if err != nil {
		return err
	}

	r, err := http.NewRequestWithContext(ctx, http.MethodPost, target, bytes.NewReader(body))
	if err != nil {
		return err
	}

	r.Header.Set("Content-Type", "application/json")
	resp, err := s.webhooks.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("the webhook responded with status %d", resp.StatusCode)
	}
	return nil
}

// redact returns an error with the text of err, on one line and without the credentials, path and query values of
// u. The result does not wrap err. redact returns nil if err is nil.
func redact(err error, u *url.URL) error {
	if err == nil {
		return nil
	}
	if request := (*url.Error)(nil); errors.As(err, &request) {
		err = request.Err
	}

	parts := append(strings.Split(u.Path, "/"), u.User.Username())
	for _, values := range u.Query() {
		parts = append(parts, values...)
	}

	// Shorter parts, such as "v1" or "no", keep no secret, and would match unrelated words.
	parts = slices.DeleteFunc(parts, func(p string) bool { return len(p) < 4 })
	user, encode := u.User.Username(), base64.RawStdEncoding.EncodeToString
	password, _ := u.User.Password()
	if u.User != nil { // HTTP's basic authentication, in which the user may be a token
		parts = append(parts, encode([]byte(user+":"+password)))
	}
	if password != "" { // also as SMTP's LOGIN and PLAIN send it
		parts = append(parts, password, encode([]byte(password)), encode([]byte("\x00"+user+"\x00"+password)))
	}

	slices.SortFunc(parts, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	var pairs []string
	for _, p := range parts {
		quoted := fmt.Sprintf("%q", p)
		for _, form := range []string{p, url.QueryEscape(p), url.PathEscape(p), quoted[1 : len(quoted)-1]} {
			pairs = append(pairs, form, "***")
		}
	}

	text := strings.NewReplacer(pairs...).Replace(err.Error())
	text = strings.Map(func(r rune) rune { return max(r, ' ') }, text)
	return fmt.Errorf("%.*s", errorTextMax, text)
}
