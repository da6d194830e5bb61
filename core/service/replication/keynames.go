package replication

import (
	"context"
	"errors"
	"net/http"
	"path"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"

	s3client "granary/core/s3/client"
	"granary/core/store/object"
)

// errMergedKey means that a key was not sent, because the destination would store it under another name, where it
// could overwrite or delete another object.
var errMergedKey = errors.New("the destination would confuse this key with another, which differs in leading or " +
	"repeated slashes, or in the case or Unicode form of its letters: rename or delete the object")

// isUnsendable reports whether err means that a key was not sent because of its name or its content. Such an
// error is no sign of trouble at the destination.
func isUnsendable(err error) bool {
	return errors.Is(err, errMergedKey) || errors.Is(err, s3client.ErrDotSegment) || isUnreadable(err)
}

// checkKeyName returns errMergedKey if a destination key has an empty segment, as in "/a" or "a//b", and the
// destination does not store such keys literally. See also checkSpelling.
func (br *bucketReplicator) checkKeyName(ctx context.Context, dest *destination, k object.Key) error {
	key, name := dest.target.Prefix+string(k), probeName(br.id)
	var probes []string
	if strings.HasPrefix(key, "/") && dest.target.Prefix == "" {
		probes = append(probes, "/"+name)
	}
	if strings.Contains(key, "//") || strings.HasPrefix(dest.target.Prefix, "/") {
		probes = append(probes, dest.target.Prefix+name+"//key")
	}

	for _, probe := range probes {
		if dest.plain {
			return errMergedKey
		}
		if literal, err := dest.storesLiterally(ctx, probe); err != nil {
			return err
		} else if !literal {
			return errMergedKey
		}
	}
	return br.checkSpelling(ctx, dest, k)
}

// checkSpelling returns errMergedKey if the source has an object whose key is another Unicode form of k, and the
// destination takes both for one, as Cloudflare R2 does. After a rename from one form to the other, the old key thus
// leaves the backlog without a deletion.
func (br *bucketReplicator) checkSpelling(ctx context.Context, dest *destination, k object.Key) error {
	for _, form := range []norm.Form{norm.NFC, norm.NFD} {
		other := object.Key(form.String(string(k)))
		if other == k {
			continue
		}
		_, err := br.w.Objects.Head(ctx, br.id, other, "")
		if errors.Is(err, object.ErrNoSuchKey) || errors.Is(err, object.ErrBadKey) {
			continue
		} else if err != nil {
			return err
		}
		literal, err := dest.storesLiterally(ctx, dest.target.Prefix+probeName(br.id)+"-e\u0301")
		if err == nil && !literal {
			return errMergedKey
		}
		return err
	}
	return nil
}

// checkCase returns errMergedKey if the object that the destination serves for k has a key in another case, as on a
// file system that ignores case. It sends no request once the destination has told two such keys apart.
func (d *destination) checkCase(ctx context.Context, k object.Key) error {
	other := strings.ToUpper(string(k))
	if other == string(k) {
		other = strings.ToLower(other)
	}
	if d.isGranary || d.heedsCase.Load() || other == string(k) {
		return nil
	}
	_, _, err := d.Head(ctx, d.target.Prefix+other, "")
	if s3client.IsNotFound(err) && isASCII(string(k)) { // some stores ignore only the case of ASCII letters
		_, _, err = d.Head(ctx, d.target.Prefix+string(k), "") // the object may have been deleted just now
		if err == nil {
			d.heedsCase.Store(true)
		}
		return err
	}

	key := d.target.Prefix + string(k)
	page, err := d.List(ctx, key, "")
	if err != nil {
		return err
	}
	isKey := func(v s3client.Version) bool { return norm.NFC.String(v.Key) == norm.NFC.String(key) }
	if !slices.ContainsFunc(page.Versions, isKey) {
		return errMergedKey
	}
	return nil
}

func isASCII(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r > unicode.MaxASCII })
}

// storesLiterally reports whether the destination stores a probe key under exactly that name. It finds out once,
// with a temporary object. Trying a real key instead could destroy the object that it is merged with.
func (d *destination) storesLiterally(ctx context.Context, key string) (literal bool, err error) {
	if err := d.keyProbes.Acquire(ctx, 1); err != nil {
		return false, err
	}
	defer d.keyProbes.Release(1)

	literal, known := d.literal[key]
	if known {
		return literal, nil
	}

	const emptyMD5 = "1B2M2Y8AsgTpgAmY7PhCfg=="
	stored, err := d.Put(ctx, key, http.Header{"Content-Md5": {emptyMD5}}, http.NoBody, 0)
	if err != nil {
		return false, err
	}

	page, err := d.List(ctx, key, "")
	literal = slices.ContainsFunc(page.Versions, func(v s3client.Version) bool { return v.Key == key })
	if err == nil && literal { // some stores repeat the requested prefix in their listings
		_, _, err = d.Head(ctx, norm.NFC.String(strings.TrimPrefix(path.Clean(key), "/")), "")
		// A key that is restricted to the prefix is denied the other name, which it then cannot have written.
		literal = s3client.IsPermanentError(err)
		if literal {
			err = nil
		}
	}

	if deleteErr := d.Delete(ctx, key, stored.Version); !s3client.IsPermanentError(deleteErr) {
		err = errors.Join(err, deleteErr) // a destination that forbids deletions keeps the empty object
	}
	if err == nil {
		d.literal[key] = literal
	}
	return literal, err
}
