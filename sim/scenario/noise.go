package scenario

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"math/bits"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"granary/core/store/table/replica"
	"granary/sim/internal/enumerate"
	"granary/sim/sched"
)

const (
	// delayMax is the longest ordinary delay of a message. It exceeds the timeouts of reads and writes.
	delayMax = 15 * time.Second
	// lateDelayMax is the longest delay of all. In that time, a row can be deleted and its tombstone purged.
	lateDelayMax = 2 * time.Minute
)

// errLost fails a call as a broken connection would: the caller cannot tell whether the handler has run.
var errLost = errors.New("the message was lost")

// noiseRule loses or delays a share of the messages that it matches.
type noiseRule struct {
	percent  int
	kind     string // "requests", "replies" or "messages"
	methods  string // prefixes of method names, separated by commas
	from, to string // the callers and the callees of the RPCs
	loses    bool
	delay    time.Duration // the longest delay of a message, or until its loss is noticed
	// If spell is not 0, the rule decides once per spell for each "link", "caller" or "callee", and not per message.
	spell time.Duration
	per   string
}

var spellScopes = []string{"link", "caller", "callee"}

// String returns the step that adds the rule.
func (n noiseRule) String() string {
	which := fmt.Sprintf("%d%% of %s of %s %s>%s", n.percent, n.kind, n.methods, n.from, n.to)
	text := fmt.Sprintf("delay %s by %v", which, n.delay)
	if n.loses {
		text = "lose " + which
	}
	if n.loses && n.delay != 0 {
		text += fmt.Sprint(" after ", n.delay)
	}
	if n.spell != 0 {
		text += fmt.Sprintf(" per %s and %v", n.per, n.spell)
	}
	return text
}

func (s Setup) parseNoiseRule(action string) (n noiseRule, err error) {
	var verb, link, preposition, delay string
	// Any mismatch shows when the rule is formatted again.
	_, _ = fmt.Sscanf(action, "%s %d%% of %s of %s %s %s %s", &verb, &n.percent, &n.kind, &n.methods, &link,
		&preposition, &delay)
	n.loses = verb == "lose"
	n.from, n.to, _ = strings.Cut(link, ">")
	n.delay, _ = time.ParseDuration(delay)
	if _, spells, ok := strings.Cut(action, " per "); ok {
		per, spell, _ := strings.Cut(spells, " and ")
		n.per = per
		n.spell, _ = time.ParseDuration(spell)
	}

	switch {
	case n.String() != action || !slices.Contains([]string{"requests", "replies", "messages"}, n.kind):
		return n, errors.New(`want "lose N% of KIND of METHODS FROM>TO", or the same with "delay" and "by DURATION"`)
	case n.percent < 1 || n.percent > 100 || n.delay < 0 || n.delay > lateDelayMax:
		return n, fmt.Errorf("want 1%% to 100%%, and a delay of up to %v", lateDelayMax)
	case n.spell < 0 || (n.spell > 0 && !slices.Contains(spellScopes, n.per)):
		return n, fmt.Errorf("want a spell per one of %v, and a positive duration", spellScopes)
	case n.from == "" || n.to == "" || strings.Trim(n.from+n.to, s.allNames()) != "":
		return n, fmt.Errorf("want nodes from a to %s", s.spareName())
	}
	return n, nil
}

func (n noiseRule) matches(m enumerate.Message) bool {
	if (n.kind != "messages" && m.Reply != (n.kind == "replies")) ||
		!strings.Contains(n.from, m.From) || !strings.Contains(n.to, m.To) {
		return false
	}
	for prefix := range strings.SplitSeq(n.methods, ",") {
		if strings.HasPrefix(m.Method, prefix) {
			return true
		}
	}
	return false
}

// noise applies the current rules to all RPCs. Unlike enumerate.Drop, a loss fails only its own call and leaves the
// connection open, so that concurrent requests meet independent faults.
type noise struct {
	sched *sched.Sched
	seed  uint64
	rand  *rand.Rand
	rules []noiseRule
	// lastDueAt is the virtual time at which the last delayed message arrives.
	lastDueAt time.Duration
	// struck is set once a message has been lost or delayed.
	struck bool
}

// intercept runs the handler of a call in a task of callee, unless the request is lost.
func (n *noise) intercept(ctx context.Context, call enumerate.Call, callee *sched.Env,
	handle func(context.Context) error) error {
	inTime := ctx.Err() == nil
	if !n.awaitDelivery(enumerate.Message{Call: call}, callee) {
		return errLost
	}

	// A request carries its remaining time and not its deadline, so one that arrives late starts afresh.
	if inTime && ctx.Err() != nil && call.From != call.To {
		late, cancel := callee.WithTimeout(callee.Background(), replica.WriteTimeout)
		defer cancel()
		ctx = late
	}
	err := handle(ctx)

	if !n.awaitDelivery(enumerate.Message{Call: call, Reply: true}, callee) {
		return errLost
	}
	return err
}

// awaitDelivery waits until a message arrives, or its loss is noticed. It returns false if the message is lost.
func (n *noise) awaitDelivery(m enumerate.Message, callee *sched.Env) bool {
	var delay time.Duration
	lost := false
	for _, rule := range n.rules {
		if rule.matches(m) && n.drawPercentile(rule, m) < rule.percent {
			lost = lost || rule.loses
			delay = max(delay, min(rule.delay, logUniform(n.rand, rule.delay/4, 2*rule.delay)))
		}
	}
	if lost || delay > 0 {
		n.struck = true
		callee.Debug("noise", "call", m.Call, "reply", m.Reply, "lost", lost, "delay", delay)
	}
	if delay == 0 {
		return !lost
	}

	n.lastDueAt = max(n.lastDueAt, n.sched.Now()+delay)
	return callee.Sleep(callee.Background(), delay) == nil && !lost
}

// drawPercentile returns a random number from 0 to 99, which is the same for all messages of a spell.
func (n *noise) drawPercentile(rule noiseRule, m enumerate.Message) int {
	if rule.spell == 0 {
		return n.rand.IntN(100)
	}
	switch rule.per {
	case "caller":
		m.To = ""
	case "callee":
		m.From = ""
	}
	spell := fnv.New64a()
	fmt.Fprint(spell, m.From, ">", m.To, int64(rule.spell), int64(n.sched.Now()/rule.spell))
	return rand.New(rand.NewPCG(n.seed, spell.Sum64())).IntN(100)
}

// logUniform returns a duration from low to high, of which each order of magnitude is equally likely.
func logUniform(r *rand.Rand, low, high time.Duration) time.Duration {
	if high == 0 {
		return 0
	}

	// Floating-point functions can differ between platforms, so this doubles and then interpolates.
	for range r.IntN(bits.Len64(uint64(high / max(low, 1)))) {
		low *= 2
	}
	return min(high, low+time.Duration(r.Int64N(int64(low)+1)))
}
