package route

import (
	"testing"

	"granary/core/cluster/quorum"
	"granary/core/lib/rpc"
)

// TestUnknownOutcomeIsNotHidden checks that a write that may still take effect, such as the revocation of a token
// without a quorum, is reported as such although its replicas were unreachable.
func TestUnknownOutcomeIsNotHidden(t *testing.T) {
	err := &quorum.Error{Op: "write", Unknown: true,
		Causes: []quorum.ReplicaCause{{Node: "b", Err: rpc.ErrUnreachable}}}
	if got := ToError(err).Code; got != "outcome_unknown" {
		t.Errorf("the code is %s, want outcome_unknown", got)
	}
}
