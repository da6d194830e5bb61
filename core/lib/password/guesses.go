package password

import (
	"fmt"
	"math"
	"net/netip"
	"slices"
	"time"

	"granary/core/lib/limit"
	"granary/core/rt"
)

// This file has the parts from which the Hasher and the mail server each build their limits on guessing. They share no
// instance, so a mail client with an outdated password cannot lock anybody out of the console.

// LimitError means that a password was not checked, because too many attempts have failed.
type LimitError struct {
	Wait time.Duration // until the exhausted limit allows another attempt
}

// Error states the time to wait, rounded up to minutes.
func (e *LimitError) Error() string {
	return fmt.Sprintf("too many wrong passwords: try again in %d min", int((e.Wait+time.Minute-1)/time.Minute))
}

// GuesserNetwork returns the network whose guesses are counted together with those of a client, whose address is a
// limit.Client.Address. That is its IPv4 address, or the /48 of its IPv6 address, which is the most that one subscriber
// usually gets.
func GuesserNetwork(address string) string {
	if p, err := netip.ParsePrefix(address); err == nil && p.Addr().Is6() {
		return netip.PrefixFrom(p.Addr(), 48).Masked().String()
	}
	return address
}

// GuessLimiter allows each name, such as a network or an account, a burst of attempts, and then one per interval. It is
// safe for concurrent use.
//
// Charges expire, but are never evicted, which would let a guesser flush them.
type GuessLimiter struct {
	limiter         *limit.Limiter // its unit is a second
	intervalSeconds int
}

// NewGuessLimiter returns a limiter with full budgets. interval must be a whole number of seconds.
func NewGuessLimiter(env rt.Env, burst int, interval time.Duration) *GuessLimiter {
	return &GuessLimiter{
		limiter:         limit.NewLimiter(env, 1, time.Duration(burst)*interval),
		intervalSeconds: int(interval / time.Second),
	}
}

// IsExhausted reports whether a name has no attempt left. It charges nothing.
func (l *GuessLimiter) IsExhausted(name string) bool {
	wait, _ := l.limiter.Reserve(name, l.intervalSeconds, -1) // no wait is short enough, so nothing is reserved
	return wait > 0
}

// Charge counts an attempt that has already been made. Beyond the budget, it lengthens the wait for the next one.
func (l *GuessLimiter) Charge(name string) { l.limiter.Reserve(name, l.intervalSeconds, math.MaxInt64) }

// chargeInAdvance counts an attempt that is about to be made, or returns a *LimitError if the name has none left.
func (l *GuessLimiter) chargeInAdvance(name string) error {
	if wait, ok := l.limiter.Reserve(name, l.intervalSeconds, 0); !ok {
		return &LimitError{wait}
	}
	return nil
}

// refund undoes chargeInAdvance.
func (l *GuessLimiter) refund(name string) {
	l.limiter.Reserve(name, -l.intervalSeconds, math.MaxInt64)
}

// KnownNetworks remembers from which networks the right password has come most recently. A limit per account is needed
// against a guesser with many addresses, but would let that guesser lock the owner out, so known networks are exempt
// from it. It is safe for concurrent use.
type KnownNetworks struct {
	lock        rt.Locker
	networksMax int
	byGroup     map[string][]string // least recently used first
}

// NewKnownNetworks returns an empty set, which remembers up to networksMax networks in each group. Groups are never
// forgotten, so their number must be bounded, like that of the accounts.
func NewKnownNetworks(env rt.Env, networksMax int) *KnownNetworks {
	return &KnownNetworks{
		lock:        env.NewLock(),
		networksMax: networksMax,
		byGroup:     map[string][]string{},
	}
}

// Contains reports whether a network is known in a group.
func (k *KnownNetworks) Contains(group, network string) bool {
	k.lock.Lock()
	defer k.lock.Unlock()
	return slices.Contains(k.byGroup[group], network)
}

// Add records a success from a network. If the group is full, it forgets the network whose last success is the oldest.
func (k *KnownNetworks) Add(group, network string) {
	k.lock.Lock()
	defer k.lock.Unlock()
	networks := slices.DeleteFunc(k.byGroup[group], func(other string) bool { return other == network })
	networks = append(networks, network)
	k.byGroup[group] = networks[max(0, len(networks)-k.networksMax):]
}
