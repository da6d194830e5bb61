package encryption

// dataKeyContext is the associated data of a wrapped data key.
const dataKeyContext = "granary data key 1\n"

// WrapDataKey encrypts a data key with a master key.
func WrapDataKey(master, key *Key) []byte {
	return master.Encrypt(nil, key.secret, []byte(dataKeyContext))
}

// UnwrapDataKey is the inverse of WrapDataKey. used is the index of the master key that fits.
//
// Errors: ErrDecrypt if none does.
func UnwrapDataKey(masters []*Key, wrapped []byte) (key *Key, used int, err error) {
	for used, master := range masters {
		if secret, err := master.Decrypt(nil, wrapped, []byte(dataKeyContext)); err == nil {
			return NewKey(secret), used, nil
		}
	}
	return nil, 0, ErrDecrypt
}
