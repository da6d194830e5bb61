package global

import (
	"fmt"
	"testing"

	"granary/core/rt"
	"granary/core/s3/policy"
	"granary/sim/sched"
)

// A policy is parsed once per bucket and never confused with another bucket's, and the cache is bounded.
func TestPolicyCache(t *testing.T) {
	s := sched.New(sched.Options{})
	t.Cleanup(s.Stop)
	c := &PolicyCache{lock: s.NewEnv(rt.NodeID{1}, "node").NewLock(), parsed: map[policyCacheKey]*policy.Policy{}}
	const document = `{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:GetObject",` +
		`"Resource":"arn:aws:s3:::a/*"}}`
	p := c.Load("a", document)
	if c.Load("a", document) != p || !p.IsPublic() {
		t.Errorf("%+v", p)
	}
	if other := c.Load("b", document); other.IsPublic() || c.Load("b", "") != nil {
		t.Errorf("of another bucket: %+v", other)
	}
	const policiesMax = policyCacheBytesMax / (len(document) + cacheEntryBytes)
	for i := range policiesMax + 2 {
		c.Load(fmt.Sprint("bucket", i), document)
		if len(c.parsed) > policiesMax {
			t.Fatalf("%d are kept", len(c.parsed))
		}
	}
}
