package mail

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/emersion/go-smtp"

	"granary/core/lib/limit"
	"granary/core/mail"
	"granary/core/rt"
	"granary/prod/internal/system/sched"
)

// TestVault checks that unwrapping a key requires the right root key and info, and that keys derived from
// root keys and passwords never change, because stored mail depends on them.
func TestVault(t *testing.T) {
	v := NewVault(sched.New(rt.NodeID{}, sched.Options{}))
	root := bytes.Repeat([]byte{1}, keySize)
	key := bytes.Repeat([]byte{2}, keySize)
	info := []byte("info")
	public, err := v.PublicKey(root)
	if sum := sha256.Sum256(public); err != nil || hex.EncodeToString(sum[:8]) != "dfa7cb7ba2b93e5c" {
		t.Errorf("the public key has the hash %x: %v", sum[:8], err)
	}
	wrapped, err := v.Wrap(public, info, key)
	if err != nil || len(wrapped) != 1168 {
		t.Fatalf("%d bytes: %v", len(wrapped), err)
	}
	if got, err := v.Unwrap(root, info, wrapped); err != nil || !bytes.Equal(got, key) {
		t.Errorf("unwrapped %x: %v", got, err)
	}
	for name, bad := range map[string][3][]byte{
		"another root": {key, info, wrapped},
		"another info": {root, nil, wrapped},
		"cut":          {root, info, wrapped[:100]},
	} {
		if _, err := v.Unwrap(bad[0], bad[1], bad[2]); err == nil {
			t.Errorf("%s: unwrapped", name)
		}
	}
	// The reference implementation of Argon2 gives the same.
	stretched, err := v.DeriveKey(t.Context(), "password", []byte("0123456789abcdef"))
	if err != nil || hex.EncodeToString(stretched) !=
		"b8a64b68dea6b88ca8c8862be706aac37cbecda0db7bd68b48f8fa2e7feb6f3e" {
		t.Errorf("stretched %x: %v", stretched, err)
	}
}

// TestPasswordHashingIsBounded checks rule 6: at most four passwords are hashed at a time, and when one
// client fills half of the queue, another client can still queue.
func TestPasswordHashingIsBounded(t *testing.T) {
	v := NewVault(sched.New(rt.NodeID{}, sched.Options{}))
	for range hashConcurrency {
		v.running.TryAcquire(limit.Client{})
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	greedy := limit.Client{Address: "greedy"}
	v.admitted.TryAcquireShare(greedy, (hashConcurrency+hashQueueMax)/2)
	for client, want := range map[limit.Client]error{
		greedy:             errLoginQueueFull,
		{Address: "other"}: context.Canceled,
	} {
		if _, err := v.DeriveKey(limit.WithClient(ended, client), "password", nil); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", client.Address, err, want)
		}
	}
}

// TestConcurrentFailedLoginsAreLimited checks rule 2 for concurrent guesses. A guess counts even if it finds
// the queue full, because a correct, cached password would have succeeded.
func TestConcurrentFailedLoginsAreLimited(t *testing.T) {
	for _, failure := range []error{mail.ErrPassword, errLoginQueueFull} {
		synctest.Test(t, func(t *testing.T) {
			var tried atomic.Int64
			g, answer := newFailedLoginLimiter(sched.New(rt.NodeID{}, sched.Options{}), failuresMax),
				make(chan struct{})
			for range 100 {
				go g.attemptLogin(t.Context(), "client", func() error {
					tried.Add(1)
					<-answer
					return failure
				})
			}
			synctest.Wait()
			close(answer)
			synctest.Wait()
			if n := tried.Load(); n < failuresMax || n >= 2*failuresMax || len(g.clients) > 0 {
				t.Errorf("%v: %d guesses were tried, and %d clients are kept", failure, n, len(g.clients))
			}
		})
	}
}

// TestMessageMemoryIsBounded checks rule 6: a message is deferred when the memory budget is exhausted, and
// all memory is released afterwards.
func TestMessageMemoryIsBounded(t *testing.T) {
	env := sched.New(rt.NodeID{}, sched.Options{})
	s := &Server{Config: Config{Env: env}, memory: limit.NewSemaphore(env, 5*memoryStep)}
	message := func() io.Reader { return strings.NewReader(strings.Repeat("x", 2*memoryStep+1)) }
	second := func(context.Context, []byte) error {
		return s.receiveMessage(limit.Client{}, message(), func(context.Context, []byte) error { return nil })
	}
	var answer *smtp.SMTPError
	if err := s.receiveMessage(limit.Client{}, message(), second); !errors.As(err, &answer) || answer.Code != 452 {
		t.Errorf("two at a time: %v", err)
	}
	if err := second(nil, nil); err != nil || s.memory.UnitsInUse() != 0 {
		t.Errorf("alone: %v, and %d bytes stay in use", err, s.memory.UnitsInUse())
	}
}

func TestLocalName(t *testing.T) {
	if got := localMailboxName("Work.2024/25", '.'); got != "Work/2024-25" {
		t.Error(got)
	}
}

// FuzzAuthors: a header that has authors has one line that begins the field From, however lines end.
//
//fuzz:others
func FuzzAuthors(f *testing.F) {
	f.Add("From: A <a@example.org>,\r\n b@example.org\r\nTo: c@example.org\r\n\r\nFrom: d@example.org\r\n")
	f.Add("From : a@example.org\nFrom: b@example.org\n\n")
	f.Fuzz(func(t *testing.T, message string) {
		if hasBareCR([]byte(message)) || len(originatorAddresses([]byte(message))) == 0 {
			return
		}
		header, _, _ := strings.Cut(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(message), "\n\n")
		fields := 0
		for line := range strings.Lines(header) {
			name, _, _ := strings.Cut(line, ":")
			if strings.EqualFold(strings.TrimRight(name, " \t"), "From") {
				fields++
			}
		}
		if fields != 1 {
			t.Errorf("%d fields From", fields)
		}
	})
}
