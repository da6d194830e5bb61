package route

import (
	"testing"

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
