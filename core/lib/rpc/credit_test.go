package rpc

import (
	"testing"

	"pgregory.net/rapid"
)

// For any interleaving of sending, receiving, reading and granting, the receiver never buffers more than its
// window, and the sender can continue once all data has been read and granted.
func TestCreditLaws(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		window := rapid.IntRange(1, 1000).Draw(t, "window")
		send, recv := sendCredit{available: int64(window)}, newRecvCredit(window)
		var flying, grants []int
		buffered := 0
		check := func() {
			if int64(buffered)+recv.outstanding+recv.owed != recv.window {
				t.Fatalf("%d buffered, and %+v", buffered, recv)
			}
		}
		steps := map[string]func(*rapid.T){
			"send": func(t *rapid.T) {
				if n := send.take(rapid.IntRange(1, 300).Draw(t, "n")); n > 0 {
					flying = append(flying, n)
				}
			},
			"arrive": func(t *rapid.T) {
				if len(flying) == 0 {
					return
				}
				if err := recv.recordReceived(flying[0]); err != nil {
					t.Fatal(err)
				}
				buffered += flying[0]
				flying = flying[1:]
			},
			"read": func(t *rapid.T) {
				n := rapid.IntRange(0, buffered).Draw(t, "n")
				buffered -= n
				if more := recv.recordConsumed(n); more > 0 {
					grants = append(grants, int(more))
				}
			},
			"grant": func(t *rapid.T) {
				if len(grants) == 0 {
					return
				}
				if err := send.grant(uint32(grants[0])); err != nil {
					t.Fatal(err)
				}
				grants = grants[1:]
			},
			"": func(*rapid.T) { check() },
		}
		t.Repeat(steps)
		for _, n := range flying {
			if err := recv.recordReceived(n); err != nil {
				t.Fatal(err)
			}
			buffered += n
		}
		if more := recv.recordConsumed(buffered); more > 0 {
			grants = append(grants, int(more))
		}
		for _, n := range grants {
			_ = send.grant(uint32(n))
		}
		if send.available == 0 {
			t.Fatalf("all is read, and the sender still waits: %+v", recv)
		}
	})
}

func TestCreditViolationsAreRejected(t *testing.T) {
	recv := newRecvCredit(10)
	if err := recv.recordReceived(11); err == nil {
		t.Error("11 bytes were taken on a credit of 10")
	}
	send := sendCredit{available: 10}
	for _, more := range []uint32{0, windowMax} {
		if err := send.grant(more); err == nil {
			t.Errorf("a grant of %d was taken", more)
		}
	}
}

func TestValidate(t *testing.T) {
	if err := DefaultConfig().Validate(); err == nil {
		t.Error("a configuration without a clock is valid")
	}
	err := Config{}.Validate()
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok || len(joined.Unwrap()) < 10 {
		t.Errorf("not every fault of the zero Config was reported: %v", err)
	}
}
