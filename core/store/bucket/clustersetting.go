package bucket

import (
	"context"
	"fmt"
	"slices"

	"granary/core/lib/codec"
)

// clusterSettings lists the replicated files that each hold one non-negative number, and are part of a backup.
var clusterSettings = []string{defaultQuotaFile, linkLifetimeFile, maxRetentionFile, signInLimitFile}

// readClusterSetting returns a setting from this node's copy, or fallback if it was never set.
func (s *ClusterStore) readClusterSetting(name string, fallback int64) (value int64, err error) {
	raw, err := s.LocalFile(name)
	if err != nil {
		return fallback, err
	}
	if raw == nil {
		return fallback, nil
	}
	err = codec.Unmarshal(raw, &value)
	return value, err
}

// writeClusterSetting replaces a setting.
func (s *ClusterStore) writeClusterSetting(ctx context.Context, name string, value int64) error {
	raw, err := codec.Marshal(value)
	if err != nil {
		return err
	}
	return s.WriteFile(ctx, name, raw)
}

// backupClusterSettings returns an entry for each setting that has been set.
func (s *ClusterStore) backupClusterSettings() (all []BackupEntry, err error) {
	for _, name := range clusterSettings {
		raw, err := s.LocalFile(name)
		if err != nil {
			return nil, err
		}
		if raw != nil {
			all = append(all, BackupEntry{Setting: name, Row: raw})
		}
	}
	return all, nil
}

// restoreClusterSetting accepts only known names, so that an entry cannot replace another replicated file.
func (s *ClusterStore) restoreClusterSetting(ctx context.Context, entry BackupEntry) error {
	var value int64
	if err := codec.Unmarshal(entry.Row, &value); err != nil {
		return err
	}
	tooLong := entry.Setting == maxRetentionFile && value > maxRetentionLimit
	if !slices.Contains(clusterSettings, entry.Setting) || value < 0 || tooLong {
		return fmt.Errorf("setting %.80q with the value %d: %w", entry.Setting, value, codec.ErrUnsupported)
	}
	return s.writeClusterSetting(ctx, entry.Setting, value)
}
