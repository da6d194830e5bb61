package s3test

import (
	"fmt"
	"regexp"
	"runtime/debug"
	"strings"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"
)

// Run calls f with the given number of consecutive seeds, from o.Seed on. Each seed has a subtest named "seed=N", a
// [testing/synctest] bubble and a new cluster. Run stops at the first seed that fails, and logs its history and the
// command that repeats it. It must not be called in a bubble.
//
// As in any bubble, f must wait for the goroutines that it starts, and cannot call t.Run or t.Parallel. A seed fails
// with an explanation if its goroutines deadlock, if one of them stops the bubble's clock by waiting for ten real
// seconds or by computing for two minutes, or if the -timeout of go test is about to expire. Go cannot stop those
// goroutines. If they continue and report an error after the seed has ended, package testing panics.
//
// A panic in a goroutine that f has started ends the process without a history. go test -v shows the seed.
//
// Run also seeds [crypto/rand], from which the AWS SDK draws the delays of its retries. That is impossible in a
// parallel test, which therefore may not replay.
func Run(t *testing.T, o Options, seeds int, f func(t *testing.T, c *Cluster)) {
	t.Helper()
	if err := o.validate(); err != nil {
		t.Fatal(err)
	}
	if seeds < 1 {
		t.Fatalf("s3test: the number of seeds is %d, but must be at least 1", seeds)
	}
	if currentBubble() != "" {
		t.Fatal("s3test: Run creates its own synctest bubbles; call it outside this one, or use New")
	}
	for range seeds {
		if !t.Run(fmt.Sprint("seed=", o.Seed), func(t *testing.T) { runInBubble(t, o, "seed", f) }) {
			return
		}
		o.Seed++
	}
}

// runInBubble calls f with a new bubble and cluster. unit is the name of such a run in messages.
func runInBubble(t *testing.T, o Options, unit string, f func(*testing.T, *Cluster)) {
	isSeeded := seedCryptoRand(t, o.Seed)
	var watchdog watchdog

	// The bubble gets a goroutine of its own, so that the subtest can end even if the bubble cannot.
	ended := make(chan any, 1)
	go func() {
		defer func() { ended <- recover() }()
		synctest.Test(t, func(t *testing.T) {
			c := startWithCleanup(t, o)
			watchdog.attach(c)
			defer failOnPanic(t)
			f(t, c)
		})
	}()
	if explanation := watchdog.await(ended, beforeTimeout(t)); explanation != "" {
		fmt.Fprintln(t.Output(), explanation)
		t.Fail()
	}

	if c := watchdog.cluster.Load(); c != nil && t.Failed() {
		c.logHistory(t)
		fmt.Fprintf(t.Output(), "s3test: to repeat this %s, run: %s\n", unit, repeatCommand(t.Name()))
		if !isSeeded {
			fmt.Fprintln(t.Output(), "s3test: crypto/rand is not seeded in a parallel test, so the run may differ")
		}
	}
}

// beforeTimeout returns a channel that fires while there is still time to print a history before go test ends the
// process, or nil if there is no timeout. Only tests replace it.
var beforeTimeout = func(t *testing.T) <-chan time.Time {
	deadline, ok := t.Deadline()
	if !ok {
		return nil
	}
	remaining := time.Until(deadline)
	return time.After(remaining - min(remaining/10, 5*time.Second))
}

// failOnPanic must be deferred. A panic in a bubble would end the process without printing the test's name or its log.
func failOnPanic(t *testing.T) {
	if v := recover(); v != nil {
		t.Errorf("panic: %v\n%s", v, debug.Stack())
	}
}

// seedCryptoRand reports false if t is parallel. Package testing reveals that only by a panic.
func seedCryptoRand(t *testing.T, seed uint64) (ok bool) {
	defer func() { ok = recover() == nil }()
	cryptotest.SetGlobalRandom(t, seed)
	return true
}

// repeatCommand returns the shell command that runs only the named test.
func repeatCommand(test string) string {
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(test), "/", "$/^") + "$"
	command := "go test -run '" + strings.ReplaceAll(pattern, "'", `'\''`) + "'"
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, setting := range info.Settings {
			if setting.Key == "-tags" || setting.Key == "-race" {
				command += " " + setting.Key + "=" + setting.Value
			}
		}
		command += " " + strings.TrimSuffix(info.Path, ".test")
	}
	return command
}
