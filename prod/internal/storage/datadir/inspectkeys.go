package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"granary/core/rt"
	"granary/prod/internal/network/tcp"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/system/encryption"
	"granary/prod/internal/telemetry"
)

// nodeKeyCopy is a file with a valid node key.
type nodeKeyCopy struct {
	path, text string
	id         rt.NodeID
}

// listNodeKeyPaths returns the places of the node key and of its copies, in order of preference.
func (in *Inspection) listNodeKeyPaths() []string {
	paths := []string{in.filePath(keyName), in.filePath(spareKeyName)}
	for _, s := range listDiskSnapshots(in.opts.Config.Data) {
		if path := filepath.Join(s.disk.nodeDir(), keyName); !onBlockDisk.IsSymlink(path) {
			paths = append(paths, path)
		}
	}
	return paths
}

func (in *Inspection) findNodeKeys() {
	for i, path := range in.listNodeKeyPaths() {
		identity, err := tcp.LoadNodeKey(path, in.key)
		text, readErr := os.ReadFile(path)
		if err = cmp.Or(err, readErr); err == nil {
			in.nodeKeys = append(in.nodeKeys, nodeKeyCopy{path, string(text), tcp.NodeIDOf(identity)})
		} else if i == 0 {
			in.keyErr = err
		}
	}
}

// checkMasterKeyIsSet recognizes an encrypted directory that has lost its data key by its node key. Without the master
// key, its intact files would all look damaged, and the commands that repair them would do harm.
func (in *Inspection) checkMasterKeyIsSet() error {
	if len(in.nodeKeys) > 0 || in.opts.Config.Encryption.KeyFile != "" {
		return nil
	}
	_, spareErr := tcp.LoadNodeKey(in.filePath(spareKeyName), nil)
	if errors.Is(in.keyErr, tcp.ErrKeyEncrypted) || errors.Is(spareErr, tcp.ErrKeyEncrypted) {
		return fmt.Errorf("%w: the data directory %s is encrypted: set encryption.key_file to its key file",
			ErrWrongEncryptionKey, in.path)
	}
	return nil
}

// matchNodeKey selects the copy of the node key to which the store belongs. A flipped bit can turn a key into another
// valid key.
func (in *Inspection) matchNodeKey() error {
	i := slices.IndexFunc(in.nodeKeys, func(k nodeKeyCopy) bool { return in.store.MayBelongTo(k.id) })
	switch {
	case i >= 0:
		in.nodeKeys = in.nodeKeys[i:]
		return nil
	case in.keyErr != nil:
		return fmt.Errorf("%w: %w", errNodeKeyLost, in.keyErr)
	}
	return fmt.Errorf("%s: %w", in.path, errAnotherNode)
}

// hasOtherNodeKey reports whether the directory has usable copies of a node key, and none of them is the given one. It
// then belongs to a different node. A damaged file is no evidence of that.
func (in *Inspection) hasOtherNodeKey(text string) (found bool) {
	for _, k := range in.nodeKeys {
		if k.path != in.filePath(keyName) && k.path != in.filePath(spareKeyName) {
			continue
		}
		if k.text == text {
			return false
		}
		found = true
	}
	return found
}

// restrictKeyFiles removes the access of other users to the node key. Kubernetes grants it whenever it applies fsGroup
// to a volume, so a refusal would only return with the next pod.
func (dd *dataDir) restrictKeyFiles(log *telemetry.Log) error {
	for _, path := range []string{dd.filePath(keyName), dd.filePath(spareKeyName)} {
		info, err := os.Stat(path)
		if err != nil || info.Mode().Perm()&0o077 == 0 {
			continue
		}
		if err := os.Chmod(path, 0o600); err != nil {
			return fmt.Errorf("other users can access the node key, and its permissions cannot be changed: %w", err)
		}
		log.Warn("restricted the node key to its owner", "file", path, "was", info.Mode().Perm().String())
	}
	return nil
}

// saveSpareKey keeps a second copy of the node key. Without its key, a single node could not use its intact store.
func (dd *dataDir) saveSpareKey() error {
	key, err := os.ReadFile(dd.filePath(keyName))
	spare, _ := os.ReadFile(dd.filePath(spareKeyName))
	if err != nil {
		return err
	}
	if string(spare) == string(key) {
		return nil
	}
	return writeDurable(dd.filePath(spareKeyName), string(key))
}

// inspectDataKey loads the data key. If its file is unusable, it takes the copy on one of the node's block disks.
func (in *Inspection) inspectDataKey() error {
	masters, err := in.readMasterKeys(in.opts.Config.Encryption)
	if err != nil {
		return err
	}
	if _, err = in.readDataKey(masters); in.key != nil || len(masters) == 0 || errors.Is(err, fs.ErrPermission) {
		return err
	}

	for _, root := range slices.DeleteFunc(listBlockDirs(in.opts.Config.Data), isHungDir) {
		wrapped, _ := diskfs.ReadWrappedKey(root) // the other disks may be readable
		key, _, unwrapErr := encryption.UnwrapDataKey(masters, wrapped)
		if unwrapErr == nil && in.isOwnDataKey(key) {
			in.key, in.wrappedKey = key, wrapped
			in.repairs = append(in.repairs, fileRepair{
				name:    dataKeyName,
				source:  root,
				cause:   cmp.Or(err, fs.ErrNotExist),
				content: func() string { return encodeDataKey(wrapped) },
			})
			return nil
		}
	}
	return cmp.Or(err, in.checkEncryptionCanBegin())
}

// isOwnDataKey reports whether a data key from a block disk is that of this directory, which it proves by decrypting
// the node key. If the directory is lost altogether, the key is the one that the blocks need.
func (in *Inspection) isOwnDataKey(key *encryption.Key) bool {
	if !hasAnyEntry(in.path, keyName, spareKeyName, metadataName) {
		return in.remains.exist()
	}

	// The copy in the snapshot on a block disk counts only if the directory has none. The store then shows whose it is.
	paths := in.listNodeKeyPaths()
	if hasAnyEntry(in.path, keyName, spareKeyName) {
		paths = paths[:2]
	}
	return slices.ContainsFunc(paths, func(path string) bool {
		_, plainErr := tcp.LoadNodeKey(path, nil)
		_, err := tcp.LoadNodeKey(path, key)
		return plainErr != nil && err == nil
	})
}
