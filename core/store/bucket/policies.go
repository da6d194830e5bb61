package bucket

import (
	"granary/core/rt"
	"granary/core/s3/policy"
)

// policiesMax limits the number of parsed policies that a node caches. Each takes a small multiple of
// policy.SizeMax bytes.
const policiesMax = 256

// policyCache caches parsed bucket policies, because every request needs its bucket's policy. A nil cache is
// valid and caches no entries.
type policyCache struct {
	lock   rt.Locker
	parsed map[policyCacheKey]*policy.Policy
}

// policyCacheKey holds the inputs that determine a parsed policy.
type policyCacheKey struct{ bucket, document string }

// load returns the result of policy.ParseOrDenyAll, from the cache if possible.
func (c *policyCache) load(bucket, document string) *policy.Policy {
	if c == nil || document == "" {
		return policy.ParseOrDenyAll(bucket, document)
	}
	c.lock.Lock()
	defer c.lock.Unlock()
	text := policyCacheKey{bucket, document}
	p := c.parsed[text]
	if p == nil {
		if len(c.parsed) == policiesMax {
			clear(c.parsed)
		}
		p = policy.ParseOrDenyAll(bucket, document)
		c.parsed[text] = p
	}
	return p
}
