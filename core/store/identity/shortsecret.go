package identity

import (
	"slices"

	"granary/core/lib/kv"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
)

// RecommendedSecretLength is the number of characters below which a secret counts as short. Anybody who has seen one
// signature can test guesses of its secret offline. Generated secrets are never short.
const RecommendedSecretLength = 16

func isShortSecret(secret string) bool { return secret != "" && len(secret) < RecommendedSecretLength }

// shortSecretScan is the result of reading all access keys.
type shortSecretScan struct {
	digest merkle.Digest // of the table, before the scan
	keys   []Key         // those with a short current or previous secret, which may have expired
}

// KeysWithShortSecrets returns the sorted IDs of the enabled access keys in this node's copy that accept a secret
// shorter than RecommendedSecretLength. That includes the previous secret during the overlap of a rotation.
//
// Cost: one read, and a scan of the access keys if their table has changed since the last call.
func (s *Store) KeysWithShortSecrets() (ids []KeyID, err error) {
	var digest merkle.Digest
	err = s.tables.Store.KV().View(func(r kv.Reader) error {
		digest = s.tables.Store.GlobalTableDigest(r, replica.Key)
		return nil
	})
	if err != nil {
		return nil, err
	}

	scan := s.shortSecrets.Load()
	if scan == nil || scan.digest != digest {
		all, err := s.Keys()
		if err != nil {
			return nil, err
		}
		scan = &shortSecretScan{digest: digest}
		for _, k := range all {
			if isShortSecret(k.Secret) || isShortSecret(k.PreviousSecret) {
				scan.keys = append(scan.keys, k)
			}
		}
		s.shortSecrets.Store(scan)
	}

	for _, k := range scan.keys {
		if !k.Disabled && slices.ContainsFunc(k.validSecrets(s.env.Wall()), isShortSecret) {
			ids = append(ids, k.ID)
		}
	}
	return ids, nil
}
