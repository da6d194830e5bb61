package password

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"strings"
	"time"

	"granary/core/lib/limit"
	"granary/core/rt"
)

// knownNetworksMax is the number of pairs of a subject and a network for which a node remembers a success.
const knownNetworksMax = 4096

// attemptLimiter limits failed attempts.
//
// The limit per subject applies only to strangers; see KnownNetworks. A client is known if it has a device token, or if
// the right password has come from its network before, and then only its own failures count against it.
//
// Only a computed hash leaves a charge, and charges expire, so the speed of hashing bounds the memory of the
// limiters.
//
// Source: OWASP, "Slow Down Online Guessing Attacks with Device Cookies".
type attemptLimiter struct {
	perClient  *GuessLimiter // one device or network, for one subject
	perNetwork *GuessLimiter // one network, for all subjects
	perSubject *GuessLimiter // all strangers, for one subject
	// successes limits the right passwords of one network for one subject, which cost as much CPU time as wrong ones.
	successes *GuessLimiter
	// known holds results of budgetName. Subjects include links and sessions, whose number has no bound, so all are
	// in the one group allSubjects.
	known *KnownNetworks
}

const allSubjects = ""

func newAttemptLimiter(env rt.Env) *attemptLimiter {
	return &attemptLimiter{
		perClient:  NewGuessLimiter(env, 10, 5*time.Minute),
		perNetwork: NewGuessLimiter(env, 30, time.Minute),
		perSubject: NewGuessLimiter(env, 60, time.Minute),
		successes:  NewGuessLimiter(env, 60, time.Second),
		known:      NewKnownNetworks(env, knownNetworksMax),
	}
}

// budgetList holds the token buckets against which an attempt counts.
type budgetList []struct {
	limiter *GuessLimiter
	name    string
}

// charge counts an attempt against all budgets, or against none if one is exhausted.
func (l budgetList) charge() error {
	for i, b := range l {
		if err := b.limiter.chargeInAdvance(b.name); err != nil {
			l[:i].refund()
			return err
		}
	}
	return nil
}

func (l budgetList) refund() {
	for _, b := range l {
		b.limiter.refund(b.name)
	}
}

// selectBudgets returns the budgets of an attempt, and whether its client is known.
func (l *attemptLimiter) selectBudgets(a Attempt, network string) (_ budgetList, known bool) {
	nonce, _, _ := strings.Cut(a.Device, ".")
	if hmac.Equal([]byte(a.Device), []byte(signDevice(a.Hash, nonce))) && a.Hash != "" {
		return budgetList{{l.perClient, a.budgetName(a.Device)}}, true
	}

	client := a.budgetName(network)
	if l.known.Contains(allSubjects, client) {
		return budgetList{{l.perClient, client}}, true
	}
	return budgetList{{l.perClient, client}, {l.perNetwork, network}, {l.perSubject, a.budgetName("")}}, false
}

func (l *attemptLimiter) rememberNetwork(a Attempt, network string) {
	l.known.Add(allSubjects, a.budgetName(network))
}

// budgetName returns a name of fixed length for a client of the subject. It covers the hash, so a new
// password starts with full budgets and without known clients.
func (a Attempt) budgetName(client string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", a.Subject, string(a.Hash), client))
	return string(sum[:16])
}

// clientNetwork returns the GuesserNetwork of the client in ctx.
func clientNetwork(ctx context.Context) string { return GuesserNetwork(limit.ClientFrom(ctx).Address) }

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
