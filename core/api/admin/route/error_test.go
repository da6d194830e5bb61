package route

import (
	"context"
	"fmt"
	"testing"

	"granary/core/cluster/membership"
	"granary/core/cluster/quorum"
	"granary/core/lib/rpc"
)

// TestUnknownOutcomeIsNotHidden checks that a write that may still take effect, such as the revocation of a token
// without a quorum, is reported as such although its replicas were unreachable.
func TestUnknownOutcomeIsNotHidden(t *testing.T) {
	for _, cause := range []error{rpc.ErrUnreachable, rpc.ErrIdentity} {
		err := &quorum.Error{Op: "write", Unknown: true, Causes: []quorum.ReplicaCause{{Node: "b", Err: cause}}}
		if got := ToError(err).Code; got != "outcome_unknown" {
			t.Errorf("%v: the code is %s, want outcome_unknown", cause, got)
		}
	}
}

// A missing quorum is reported as such, and not as the failure of one of its peers.
func TestMissingQuorumIsNotHidden(t *testing.T) {
	for _, cause := range []error{rpc.ErrUnreachable, rpc.ErrIdentity} {
		for err, want := range map[error]string{
			&quorum.Error{Op: "read", Causes: []quorum.ReplicaCause{{Node: "b", Err: cause}}}: "unavailable",
			fmt.Errorf("%w: %w", membership.ErrNotReady, cause):                               "not_ready",
		} {
			if got := ToError(err).Code; got != want {
				t.Errorf("%v: the code is %s, want %s", err, got, want)
			}
		}
	}
}

// TestRareErrors covers the codes that the tests of the whole API do not provoke.
func TestRareErrors(t *testing.T) {
	for err, want := range map[error]string{
		context.DeadlineExceeded:   "504 timeout",
		membership.ErrTokenRefused: "403 join_token_refused",
		quorum.ErrUnknown:          "503 outcome_unknown",
	} {
		if e := ToError(fmt.Errorf("here: %w", err)); fmt.Sprint(e.Status, " ", e.Code) != want {
			t.Errorf("%v: %+v, want %s", err, e, want)
		}
	}
}
