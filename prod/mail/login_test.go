package mail_test

import (
	"crypto/tls"
	"fmt"
	"testing"

	"granary/prod/config"
)

// tryLogin logs in from an address, and expects a reply code of SMTP.
func (r *rig) tryLogin(from, user, password string, code int) {
	r.Helper()
	c := tls.Client(r.dial(config.Submissions, from), r.trust)
	defer c.Close()
	r.smtp(c, "EHLO").say(plain(user, password), code)
}

// TestRule2InventedAddresses: over loopback, all addresses without an account are one client of the queue for
// password checks, so they get half of it at most (TestRule6Logins). Each account is a client of its own.
func TestRule2InventedAddresses(t *testing.T) {
	r := newRig(t, nil)
	clients := map[any]int{}
	for _, user := range []string{"a@example.org", "b@example.org", "no address", alice, bob} {
		r.tryLogin(near, user, "wrong", 535)
		clients[r.stretchedFor.Load()]++
	}
	if len(clients) != 3 {
		t.Errorf("password checks by client: %v", clients)
	}
}

// TestRule2Account: guesses from many addresses are limited for the account, whether it exists or not. That
// locks out neither other accounts, nor loopback, nor an address from which the user has logged in.
func TestRule2Account(t *testing.T) {
	r := newRig(t, nil)
	r.tryLogin(far, alice, password, 235)
	for n, user := range []string{alice, "nobody@example.org"} {
		for i := range 50 {
			r.tryLogin(fmt.Sprintf("198.51.%d.%d", n, i), user, "wrong", 535)
		}
		r.tryLogin("203.0.113.1", user, password, 454)
	}
	r.tryLogin("203.0.113.1", bob, password, 235)
	r.tryLogin(far, alice, password, 235)
	r.tryLogin(near, alice, password, 235)
}
