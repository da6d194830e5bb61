package datadir

import (
	"granary/core/cluster/feature"
	"granary/core/cluster/membership"
	"granary/core/lib/aead"
	"granary/prod/internal/encryption"
)

// featureCipherChoice lets encryption at rest use ChaCha20-Poly1305, which version 0.5 cannot read.
const featureCipherChoice = feature.Feature(membership.Level6)

// chooseCipherAt returns the cipher for the blocks and records that this machine writes at a feature level.
func chooseCipherAt(level membership.FeatureLevel) aead.Cipher {
	if level < membership.FeatureLevel(featureCipherChoice) {
		return aead.AESGCM
	}
	return encryption.FastestCipher()
}

// chooseCipher returns the cipher for the next block or record. It is not a property of the data key, because that key
// encrypts the first records before the node knows its cluster, and because a disk can move to another machine.
//
// The cluster's level rises only after the FORMAT file and the store's own format record have it. Both are therefore
// readable to an older version, which refuses the directory instead of taking it for damaged.
func (st *Storage) chooseCipher() aead.Cipher {
	level := membership.LevelInitial
	if cluster := st.cluster.Load(); cluster != nil {
		level = cluster.FeatureLevel()
	}
	return chooseCipherAt(level)
}
