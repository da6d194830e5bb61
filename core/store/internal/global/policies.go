package global

import (
	"granary/core/rt"
	"granary/core/s3/policy"
)

// policyCacheBytesMax limits the total size of the documents in a PolicyCache. A parsed policy takes a small
// multiple of its document.
const policyCacheBytesMax = 64 * policy.BucketSizeMax

// PolicyCache caches parsed policies, because every request needs those of its bucket and its caller. A nil cache
// is valid and caches no entries.
type PolicyCache struct {
	lock   rt.Locker
	parsed map[policyCacheKey]*policy.Policy
	bytes  int
}

// policyCacheKey holds the inputs that determine a parsed policy. bucket is empty for an identity policy.
type policyCacheKey struct{ bucket, document string }

// NewPolicyCache returns an empty cache.
func NewPolicyCache(env rt.Env) *PolicyCache {
	return &PolicyCache{lock: env.NewLock(), parsed: map[policyCacheKey]*policy.Policy{}}
}

func (k policyCacheKey) parse() *policy.Policy {
	if k.bucket == "" {
		return policy.ParseIdentityOrDenyAll(k.document)
	}
	return policy.ParseOrDenyAll(k.bucket, k.document)
}

// LoadIdentity returns the result of policy.ParseIdentityOrDenyAll, from the cache if possible.
func (c *PolicyCache) LoadIdentity(document string) *policy.Policy { return c.Load("", document) }

// Load returns the result of policy.ParseOrDenyAll, from the cache if possible.
func (c *PolicyCache) Load(bucket, document string) *policy.Policy {
	text := policyCacheKey{bucket, document}
	if c == nil || document == "" {
		return text.parse()
	}
	c.lock.Lock()
	defer c.lock.Unlock()
	p := c.parsed[text]
	if p == nil {
		size := len(document) + cacheEntryBytes
		c.bytes += size
		if c.bytes > policyCacheBytesMax {
			clear(c.parsed)
			c.bytes = size
		}
		p = text.parse()
		c.parsed[text] = p
	}
	return p
}
