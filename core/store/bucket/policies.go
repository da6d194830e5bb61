package bucket

import (
	"granary/core/rt"
	"granary/core/s3/policy"
)

// policiesMax bounds how many parsed policies a node caches; each needs some multiples of policy.SizeMax.
const policiesMax = 256

// policies is a cache of parsed policies, since every request in a bucket needs its own. Nil caches none.
type policies struct {
	lock   rt.Locker
	parsed map[policyText]*policy.Policy
}

// policyText is all that a parsed policy depends on.
type policyText struct{ bucket, document string }

// load is policy.Load with the cache.
func (c *policies) load(bucket, document string) *policy.Policy {
	if c == nil || document == "" {
		return policy.Load(bucket, document)
	}
	c.lock.Lock()
	defer c.lock.Unlock()
	text := policyText{bucket, document}
	p := c.parsed[text]
	if p == nil {
		if len(c.parsed) == policiesMax {
			clear(c.parsed)
		}
		p = policy.Load(bucket, document)
		c.parsed[text] = p
	}
	return p
}
