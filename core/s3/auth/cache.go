package auth

import "strings"

// cacheSlots is the number of derived keys that a Verifier caches. Each slot takes about 100 bytes.
const cacheSlots = 64

// signingKeyCache is a direct-mapped cache of derived signing keys, indexed by a hash of the access key ID. Every
// lookup compares the secret, so changing a secret invalidates its entry.
type signingKeyCache struct {
	slots [cacheSlots]struct {
		id     KeyID
		secret Secret
		day    string
		key    signingKey
	}
}

// get returns the cached signing key for a secret and day.
func (c *signingKeyCache) get(id KeyID, secret Secret, day string) (signingKey, bool) {
	s := &c.slots[cacheSlot(id)]
	if s.day == "" || s.id != id || s.secret != secret || s.day != day {
		return signingKey{}, false
	}
	return s.key, true
}

// put caches a signing key. It copies the strings that alias the request's memory.
func (c *signingKeyCache) put(id KeyID, secret Secret, day string, key signingKey) {
	s := &c.slots[cacheSlot(id)]
	s.id = KeyID(strings.Clone(string(id)))
	s.secret = secret
	s.key = key
	s.day = strings.Clone(day)
}

// cacheSlot hashes an access key ID to a cache slot with FNV-1a.
func cacheSlot(id KeyID) uint32 {
	h := uint32(2166136261)
	for i := range len(id) {
		h = (h ^ uint32(id[i])) * 16777619
	}
	return h % cacheSlots
}
