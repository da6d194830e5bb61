package redact

import (
	"errors"
	"fmt"
	"testing"

	"granary/core/cluster/quorum"
	"granary/core/lib/rpc"
)

func TestText(t *testing.T) {
	kind := errors.New("kind")
	cause := fmt.Errorf("/mnt/anna: %w", kind)
	causes := []quorum.ReplicaCause{{Node: "attic", Err: cause}}
	for _, tt := range []struct {
		err    error
		status int
		want   string
	}{
		{fmt.Errorf("%w: the name is too long", kind), 400, "kind: the name is too long"},
		{cause, 507, "kind"},
		{&rpc.Error{Method: "put", Kind: rpc.ErrRemote, Cause: cause}, 403, "kind"},
		{quorum.CoordinatorError("write", "object", cause, false), 409, "kind"},
		{&quorum.Error{Need: 2, Of: 3, Got: 1, Zones: []string{"lyon"}, Causes: causes}, 503,
			"kind (2 of 3 needed, 1 answered)"},
	} {
		if got := Text(tt.err, kind, tt.status); got != tt.want {
			t.Errorf("%v: got %q, want %q", tt.err, got, tt.want)
		}
	}
}
