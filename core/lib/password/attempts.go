package password

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"granary/core/lib/limit"
	"granary/core/rt"
)

// knownNetworksMax is the number of pairs of a subject and a network for which a node remembers a success.
const knownNetworksMax = 4096

// LimitError means that a password was not checked, because too many attempts have failed.
type LimitError struct {
	Wait time.Duration // until the exhausted limit allows another attempt
}

// Error states the time to wait, rounded up to minutes.
func (e *LimitError) Error() string {
	return fmt.Sprintf("too many wrong passwords: try again in %d min", int((e.Wait+time.Minute-1)/time.Minute))
}

// attemptLimiter limits failed attempts.
//
// A limit per subject is needed against a guesser with many addresses, but would let that guesser lock the
// owner out. It therefore applies only to strangers. A client is known if it has a device token, or if the
// right password has come from its network before, and then only its own failures count against it.
//
// Only a computed hash leaves a charge, and charges expire, so the speed of hashing bounds the memory of the
// limiters. No charge is ever evicted, which would let a guesser flush it.
//
// Source: OWASP, "Slow Down Online Guessing Attacks with Device Cookies".
type attemptLimiter struct {
	perClient  attemptRate // one device or network, for one subject
	perNetwork attemptRate // one network, for all subjects
	perSubject attemptRate // all strangers, for one subject
	// successes limits the right passwords of one network for one subject, which cost as much CPU time as wrong ones.
	successes attemptRate

	lock          rt.Locker
	knownNetworks []string // results of budgetName, least recently used first
}

func newAttemptLimiter(env rt.Env) *attemptLimiter {
	return &attemptLimiter{
		perClient:  newAttemptRate(env, 10, 5*time.Minute),
		perNetwork: newAttemptRate(env, 30, time.Minute),
		perSubject: newAttemptRate(env, 60, time.Minute),
		successes:  newAttemptRate(env, 60, time.Second),
		lock:       env.NewLock(),
	}
}

// attemptRate allows each name a burst of attempts, and then one per interval.
type attemptRate struct {
	limiter         *limit.Limiter // its unit is a second
	intervalSeconds int
}

func newAttemptRate(env rt.Env, burst int, interval time.Duration) attemptRate {
	return attemptRate{limit.NewLimiter(env, 1, time.Duration(burst)*interval), int(interval / time.Second)}
}

// budgetList holds the token buckets against which an attempt counts.
type budgetList []struct {
	attemptRate
	name string
}

// charge counts an attempt against all budgets, or against none if one is exhausted.
func (l budgetList) charge() error {
	for i, b := range l {
		if wait, ok := b.limiter.Reserve(b.name, b.intervalSeconds, 0); !ok {
			l[:i].refund()
			return &LimitError{wait}
		}
	}
	return nil
}

func (l budgetList) refund() {
	for _, b := range l {
		b.limiter.Reserve(b.name, -b.intervalSeconds, math.MaxInt64)
	}
}

// selectBudgets returns the budgets of an attempt, and whether its client is known.
func (l *attemptLimiter) selectBudgets(a Attempt, network string) (_ budgetList, known bool) {
	nonce, _, _ := strings.Cut(a.Device, ".")
	if hmac.Equal([]byte(a.Device), []byte(signDevice(a.Hash, nonce))) && a.Hash != "" {
		return budgetList{{l.perClient, a.budgetName(a.Device)}}, true
	}

	client := a.budgetName(network)
	l.lock.Lock()
	defer l.lock.Unlock()
	if slices.Contains(l.knownNetworks, client) {
		return budgetList{{l.perClient, client}}, true
	}
	return budgetList{{l.perClient, client}, {l.perNetwork, network}, {l.perSubject, a.budgetName("")}}, false
}

func (l *attemptLimiter) rememberNetwork(a Attempt, network string) {
	client := a.budgetName(network)
	l.lock.Lock()
	defer l.lock.Unlock()
	others := slices.DeleteFunc(l.knownNetworks, func(name string) bool { return name == client })
	l.knownNetworks = append(others[max(0, len(others)+1-knownNetworksMax):], client)
}

// budgetName returns a name of fixed length for a client of the subject. It covers the hash, so a new
// password starts with full budgets and without known clients.
func (a Attempt) budgetName(client string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", a.Subject, string(a.Hash), client))
	return string(sum[:16])
}

// clientNetwork returns the client's IPv4 address, or the /48 of its IPv6 address, which is the most that one
// subscriber usually gets.
func clientNetwork(ctx context.Context) string {
	address := limit.ClientFrom(ctx).Address
	if p, err := netip.ParsePrefix(address); err == nil && p.Addr().Is6() {
		return netip.PrefixFrom(p.Addr(), 48).Masked().String()
	}
	return address
}

// NewDeviceToken returns a token for a client that has authenticated; see Attempt.Device. It grants no access,
// and is valid at every node until the password changes.
func (h *Hasher) NewDeviceToken(hash Hash) string {
	return signDevice(hash, base64.RawURLEncoding.EncodeToString(h.env.Secret(12)))
}

// signDevice uses the hash as a key. Its salt never leaves the nodes, so a token is of no use for guessing.
func signDevice(hash Hash, nonce string) string {
	mac := hmac.New(sha256.New, []byte(hash))
	mac.Write([]byte("granary device 1\n" + nonce))
	return nonce + "." + base64.RawURLEncoding.EncodeToString(mac.Sum(nil))
}
