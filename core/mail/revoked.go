package mail

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// revokedPrefix begins the name of a password that a restore has revoked. Such a password opens no session of a client.
// It is kept because it may be the only way to the root keys, and because a thief may have made the later change.
const revokedPrefix = "revoked:"

// laterState finds out what has been revoked since the snapshots that a restore uses.
type laterState struct {
	archives []Archive // the newest first, down to the one that is restored
	// isListed tells, by bucket, whether the newest snapshot of the directory has a user. It is nil if that is unknown.
	isListed map[string]bool
	notes    []string // about the damaged snapshots of the directory
}

// readLaterState does not look for removed users if one was asked for by name.
func (s *Store) readLaterState(ctx context.Context, archive Archive, o RestoreOptions) (later laterState, err error) {
	later.archives = append(slices.Clone(o.Later), archive)
	if s.config.Bucket != "" || o.Address != "" {
		return later, nil
	}
	later.notes, err = later.readNewestSnapshot(ctx, DirectoryBucket, time.Time{}, func(f *archiveFile) error {
		saved, err := decodeSavedDirectory(f)
		// A timer may have added a new cluster to the same archive before its users were restored. The later
		// archives continue this one, so there an empty directory does show a removal.
		if err == nil && (len(saved.users) > 0 || len(o.Later) > 0) {
			later.isListed = map[string]bool{}
		}
		for _, u := range saved.users {
			later.isListed[u.Bucket] = true
		}
		return err
	})
	return later, err
}

// readNewestSnapshot passes the snapshots of a bucket that are later than after to decode, the newest first, until one
// is intact. It returns a note about each damaged one.
func (l laterState) readNewestSnapshot(ctx context.Context, bucket string, after time.Time,
	decode func(*archiveFile) error) (notes []string, err error) {
	for _, archive := range l.archives {
		times, err := ListSnapshots(ctx, archive, bucket)
		if err != nil {
			return nil, err
		}
		for _, at := range slices.Backward(times) {
			if !at.After(after) {
				break
			}
			f, err := readArchiveFile(ctx, archive, snapshotFile(bucket, at))
			if err == nil {
				err = decode(f)
			}
			if !isDamaged(err) {
				return notes, err
			}
			notes = append(notes, "the revocations that only a later snapshot records are unknown: "+err.Error())
		}
	}
	return notes, nil
}

// revokeChangedPasswords revokes the passwords in the profile of a snapshot that were changed or removed after it was
// taken, and notes them in r.
func (l laterState) revokeChangedPasswords(ctx context.Context, p *profile, taken time.Time, r *TransferResult) error {
	current := p.Passwords
	notes, err := l.readNewestSnapshot(ctx, r.Bucket, taken, func(f *archiveFile) error {
		newest, err := f.decodeProfile()
		if err == nil {
			current = newest.Passwords
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("look for passwords that were revoked later: %w", err)
	}
	r.Notes = slices.Concat(r.Notes, l.notes, notes)
	if isRemoved := l.isListed != nil && !l.isListed[r.Bucket]; isRemoved {
		current = nil
	}

	var revoked []string
	passwords := map[string][]byte{}
	for _, name := range slices.Sorted(maps.Keys(p.Passwords)) {
		wrapped := p.Passwords[name]
		if !bytes.Equal(wrapped, current[name]) && !strings.HasPrefix(name, revokedPrefix) {
			revoked = append(revoked, name)
			name = revokedPrefix + name
			for p.Passwords[name] != nil { // an earlier restore has revoked its predecessor
				name = revokedPrefix + name
			}
		}
		passwords[name] = wrapped
	}
	p.Passwords = passwords
	if len(revoked) > 0 {
		r.Notes = append(r.Notes, fmt.Sprintf("these passwords were changed or removed later, and stay revoked: %s. "+
			"granary mail user rekey accepts one of them, and sets a new one", strings.Join(revoked, ", ")))
	}
	return nil
}
