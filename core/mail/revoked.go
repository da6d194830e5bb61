package mail

import (
	"bytes"
	"context"
	"errors"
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
	// users lists the users of the newest snapshot of the directory.
	// An empty list shows no removal, because a timer may have saved a new cluster before its users were restored.
	users []TransferResult
}

// readLaterState does not look for removed users if one was asked for by name.
func (s *Store) readLaterState(ctx context.Context, archive Archive, o RestoreOptions) (laterState, error) {
	later := laterState{archives: append(slices.Clone(o.Later), archive)}
	if s.config.Bucket != "" || o.Address != "" {
		return later, nil
	}
	f, err := later.readNewestSnapshot(ctx, DirectoryBucket, time.Time{})
	if f == nil {
		return later, err
	}
	later.users, err = usersOf(f)
	if isDamaged(err) {
		err = nil
	}
	return later, err
}

// readNewestSnapshot returns the newest intact snapshot of a bucket, or nil if it is not later than after.
func (l laterState) readNewestSnapshot(ctx context.Context, bucket string, after time.Time) (*archiveFile, error) {
	for _, archive := range l.archives {
		times, err := ListSnapshots(ctx, archive, bucket)
		if err != nil {
			return nil, err
		}
		for _, at := range slices.Backward(times) {
			if !at.After(after) {
				break
			}
			if f, err := readArchiveFile(ctx, archive, snapshotFile(bucket, at)); !isDamaged(err) {
				return f, err
			}
		}
	}
	return nil, nil
}

// revokeChangedPasswords revokes the passwords in the profile of a snapshot that were changed or removed after it was
// taken, and notes them in r.
func (l laterState) revokeChangedPasswords(ctx context.Context, p *profile, taken time.Time, r *TransferResult) error {
	current := p.Passwords
	if len(l.users) > 0 && !slices.ContainsFunc(l.users, func(u TransferResult) bool { return u.Bucket == r.Bucket }) {
		current = nil
	} else if f, err := l.readNewestSnapshot(ctx, r.Bucket, taken); err != nil {
		return fmt.Errorf("look for passwords that were revoked later: %w", err)
	} else if f != nil {
		newest, err := f.decodeProfile()
		if err == nil {
			current = newest.Passwords
		} else if !errors.Is(err, ErrDamaged) {
			return err
		}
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
