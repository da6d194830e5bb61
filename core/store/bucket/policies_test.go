package bucket

import (
	"fmt"
	"testing"

	"granary/core/rt"
	"granary/core/s3/policy"
	"granary/sim/sched"
)

// TestPoliciesKept: a policy is parsed once for a bucket, is not taken for that of another one, and few are
// kept.
func TestPoliciesKept(t *testing.T) {
	s := sched.New(sched.Options{})
	t.Cleanup(s.Stop)
	c := &policies{lock: s.NewEnv(rt.NodeID{1}, "node").NewLock(), parsed: map[policyText]*policy.Policy{}}
	const document = `{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:GetObject",` +
		`"Resource":"arn:aws:s3:::a/*"}}`
	p := c.load("a", document)
	if c.load("a", document) != p || !p.Public() {
		t.Errorf("%+v", p)
	}
	if other := c.load("b", document); other.Public() || c.load("b", "") != nil {
		t.Errorf("of another bucket: %+v", other)
	}
	for i := range 3 * policiesMax {
		c.load(fmt.Sprint("bucket", i), document)
		if len(c.parsed) > policiesMax {
			t.Fatalf("%d are kept", len(c.parsed))
		}
	}
}
