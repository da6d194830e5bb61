package password

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/argon2"

	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/sim/sched"
)

const rightPassword = "caf\u00e9 au lait"

// fixture is a Hasher on a simulated node, where a hash takes 10 ms.
type fixture struct {
	*Hasher
	hash         Hash // of rightPassword
	active, peak int  // concurrent hashes
}

func withFixture(t *testing.T, test func(*fixture)) {
	s := sched.New(sched.Options{Seed: 1})
	defer s.Stop()
	env := s.NewEnv(rt.NodeID{1}, "node")
	f := &fixture{}
	done := false
	f.Hasher = NewHasher(env, func(password, salt []byte, _, memory uint32, _ uint8, _ uint32) []byte {
		if memory != memoryKiB {
			t.Errorf("a hash uses %d KiB", memory)
		}
		f.active++
		f.peak = max(f.peak, f.active)
		env.Sleep(env.Background(), 10*time.Millisecond)
		f.active--
		sum := sha256.Sum256(slices.Concat(salt, password))
		return sum[:]
	})
	env.Go("test", func() {
		f.hash, _ = f.Hash(env.Background(), rightPassword)
		test(f)
		done = true
	})
	if err := s.RunUntil(100*time.Hour, func() bool { return done }); err != nil {
		t.Fatal(err)
	}
}

func (f *fixture) try(address, subject, password, device string) error {
	ctx := limit.WithClient(f.env.Background(), limit.Client{Address: address})
	return f.Verify(ctx, Attempt{subject, f.hash, password, device})
}

// countGuesses makes 200 attempts, 12 at a time, and returns how many were checked.
func (f *fixture) countGuesses(guess func(n string) error) (checked int) {
	rt.Each(f.env.Background(), f.env, "guess", 12, 200, func(_ context.Context, i int) error {
		if errors.Is(guess(fmt.Sprint(i)), ErrWrong) {
			checked++
		}
		return nil
	})
	return checked
}

func TestVerify(t *testing.T) {
	withFixture(t, func(f *fixture) {
		for range 100 {
			f.env.Sleep(f.env.Background(), time.Second)
			if err := f.try("home", "anna", "cafe\u0301 au lait", ""); err != nil {
				t.Errorf("the right password, decomposed: %v", err)
			}
		}
		if text := fmt.Sprintf("%v %#v", f.hash, Attempt{Hash: f.hash}); strings.Contains(text, "argon") {
			t.Errorf("the hash is printed: %s", text)
		}
		for _, f.hash = range []Hash{"", hashPrefix, f.hash[:len(f.hash)-1],
			Hash(strings.Replace(string(f.hash), "m=", "m=9", 1))} {
			start := f.env.Now()
			if err := f.try("home", "anna", rightPassword, ""); !errors.Is(err, ErrWrong) || f.env.Now() == start {
				t.Errorf("hash %q: %v after %v", string(f.hash), err, f.env.Now()-start)
			}
		}
	})
}

// Stored hashes must stay valid. This one is from libargon2, the reference implementation.
func TestReferenceHash(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.kdf = argon2.IDKey
		f.hash = "$argon2id$v=19$m=19456,t=2,p=1$c2l4dGVlbiBieXRlIHNhbA$CUGwur2mpLbvAJzyVN5RH5WAvYkubJItU0Us8+sAAGg"
		if err := f.try("home", "anna", rightPassword, ""); err != nil {
			t.Error(err)
		}
	})
}

func TestGuessesAreLimited(t *testing.T) {
	for _, c := range []struct {
		name  string
		want  int
		guess func(f *fixture, n string) error
	}{
		{name: "one address", want: 10, guess: func(f *fixture, n string) error { return f.try("a", "anna", n, "") }},
		{
			name:  "one /48",
			want:  10,
			guess: func(f *fixture, n string) error { return f.try("2001:db8:1:"+n+"::/64", "anna", n, "") },
		},
		{name: "many accounts", want: 30, guess: func(f *fixture, n string) error { return f.try("a", n, n, "") }},
		{name: "many addresses", want: 60, guess: func(f *fixture, n string) error { return f.try(n, "anna", n, "") }},
		{
			name:  "forged devices",
			want:  10,
			guess: func(f *fixture, n string) error { return f.try("a", "anna", n, signDevice("", n)) },
		},
		{
			name:  "stolen device",
			want:  10,
			guess: func(f *fixture, n string) error { return f.try(n, "anna", n, signDevice(f.hash, "x")) },
		},
	} {
		withFixture(t, func(f *fixture) {
			f.try("home", "anna", rightPassword, "")
			if got := f.countGuesses(func(n string) error { return c.guess(f, n) }); got != c.want {
				t.Errorf("%s: %d guesses were checked, want %d", c.name, got, c.want)
			}
			if err := errors.Join(f.try("home", "anna", rightPassword, ""),
				f.try("a", "anna", rightPassword, f.NewDeviceToken(f.hash))); err != nil {
				t.Errorf("%s: a known client is locked out: %v", c.name, err)
			}
			f.env.Sleep(f.env.Background(), 5*time.Minute)
			if err := f.try("a", "anna", rightPassword, ""); err != nil {
				t.Errorf("%s: the limit does not end: %v", c.name, err)
			}
		})
	}
}

func TestFloodIsBounded(t *testing.T) {
	withFixture(t, func(f *fixture) {
		const flood = 100
		refused := 0
		for i := range flood {
			f.env.(*sched.Env).Go("stranger", func() {
				if errors.Is(f.try(fmt.Sprint(i), fmt.Sprint(i), "guess", ""), ErrBusy) {
					refused++
				}
			})
		}
		f.env.Sleep(f.env.Background(), time.Millisecond)
		err := f.try("home", "anna", rightPassword, f.NewDeviceToken(f.hash))
		if err != nil || f.peak != runningMax || refused != flood-queueMax {
			t.Errorf("known device: %v; %d concurrent hashes; %d refused", err, f.peak, refused)
		}
	})
}

// The holder of a password must not keep other people from signing in.
func TestKnownClientGetsOnlyItsShare(t *testing.T) {
	for name, sender := range map[string]func(n string) (address, subject string){
		"one subject": func(n string) (string, string) { return n, "link" },
		"one /48":     func(n string) (string, string) { return "2001:db8:1:" + n + "::/64", n },
	} {
		withFixture(t, func(f *fixture) {
			for i := range 2 * queueMax {
				address, subject := sender(fmt.Sprint(i))
				f.env.(*sched.Env).Go("guest", func() {
					f.try(address, subject, rightPassword, f.NewDeviceToken(f.hash))
				})
			}
			f.env.Sleep(f.env.Background(), time.Millisecond)
			if err := f.try("home", "anna", rightPassword, f.NewDeviceToken(f.hash)); err != nil {
				t.Errorf("during a flood from %s: %v", name, err)
			}
		})
	}
}

func TestRightPasswordsAreLimited(t *testing.T) {
	withFixture(t, func(f *fixture) {
		accepted := 0
		for range 200 {
			if f.try("a", "link", rightPassword, "") == nil {
				accepted++
			}
		}
		others := errors.Join(f.try("a", "anna", rightPassword, ""), f.try("b", "link", rightPassword, ""))
		f.env.Sleep(f.env.Background(), time.Second)
		if later := f.try("a", "link", rightPassword, ""); accepted != 60 || others != nil || later != nil {
			t.Errorf("%d accepted, want 60; other clients: %v; a second later: %v", accepted, others, later)
		}
	})
}

// TestRecentFailures checks that wrong and refused attempts count for a day, and right ones not at all.
func TestRecentFailures(t *testing.T) {
	withFixture(t, func(f *fixture) {
		expectAfter := func(wait time.Duration, count int) {
			f.env.Sleep(f.env.Background(), wait)
			if got, want := f.RecentFailures(), (Failures{Count: count, LastNetwork: "abroad"}); got != want {
				t.Errorf("at %v: %+v, want %+v", f.env.Now(), got, want)
			}
		}

		f.countGuesses(func(n string) error { return f.try("abroad", "anna", n, "") })
		f.try("home", "anna", rightPassword, "")
		expectAfter(22*time.Hour, 200)
		f.try("abroad", "ben", "a guess", "")
		expectAfter(3*time.Hour, 1)
		expectAfter(50*time.Hour, 0)
	})
}
