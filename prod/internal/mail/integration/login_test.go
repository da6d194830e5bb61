package integration

import (
	"crypto/tls"
	"fmt"
	"testing"

	"granary/prod/internal/config"
)

// tryLogin logs in from an address, and expects a reply code of SMTP.
func (r *rig) tryLogin(from, user, password string, code int) {
	r.Helper()
	c := tls.Client(r.dial(config.Submissions, from), r.trust)
	defer c.Close()
	r.smtp(c, "EHLO").say(authPlainCommand(user, password), code)
}

// TestUnknownAddressesShareLoginQueue checks rule 2 over loopback: all nonexistent addresses count as one
// client of the password hashing queue, so they get at most half of it (see TestPasswordHashingIsBounded).
// Each existing account is a separate client.
func TestUnknownAddressesShareLoginQueue(t *testing.T) {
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

// TestFailedLoginsLimitedPerAccount checks rule 2: guesses from many IP addresses are limited per account,
// whether or not it exists. The limit does not affect other accounts, loopback, or an IP address from which
// the user has logged in before.
func TestFailedLoginsLimitedPerAccount(t *testing.T) {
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

// A guesser gains nothing from the 65,536 networks of an IPv6 /48, and cannot lock out a neighbor who has logged in
// before. That neighbor has a limit of its own.
func TestFailedLoginsLimitedPerIPv6Subscriber(t *testing.T) {
	const neighbor = "2001:db8:1:aaaa::1"
	r := newRig(t, nil)
	r.tryLogin(neighbor, alice, password, 235)
	for i := range 10 {
		r.tryLogin(fmt.Sprintf("2001:db8:1:%x::1", i), alice, "wrong", 535)
	}
	r.tryLogin("2001:db8:1:ffff::1", alice, password, 454)
	r.tryLogin("2001:db8:1:ffff::1", bob, password, 454)
	r.tryLogin("2001:db8:2::1", bob, password, 235)

	r.tryLogin(neighbor, alice, password, 235)
	r.tryLogin(neighbor, bob, password, 454)
	for range 10 {
		r.tryLogin(neighbor, alice, "wrong", 535)
	}
	r.tryLogin(neighbor, alice, password, 454)
}

// Someone who once knew a password keeps one additional budget for each network, however many of its clients have
// logged in. Once the account has forgotten the network, they are strangers again.
func TestKnownClientsShareLimitOfAccountAndNetwork(t *testing.T) {
	client := func(i int) string { return fmt.Sprintf("2001:db8:1:%x::1", i) }
	r := newRig(t, nil)
	for i := range 3 {
		r.tryLogin(client(i), alice, password, 235)
	}
	r.tryLogin(client(0), bob, password, 235)
	for i := range 10 {
		r.tryLogin(client(i%2), alice, "wrong", 535)
	}
	r.tryLogin(client(2), alice, password, 454)
	r.tryLogin(client(0), bob, password, 235)

	for i := range 16 {
		r.tryLogin(fmt.Sprintf("198.51.100.%d", i), alice, password, 235)
	}
	for i := range 10 {
		r.tryLogin(client(i%2), alice, "wrong", 535)
	}
	r.tryLogin(client(2), alice, password, 454)
	r.tryLogin(client(0), bob, password, 235)
}
