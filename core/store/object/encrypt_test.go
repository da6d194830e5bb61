package object

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"granary/core/s3/ssec"
	"granary/core/store/block"
	"granary/core/store/object/model"
)

var aliceKey, bobKey = ssec.NewKey([32]byte{1}), ssec.NewKey([32]byte{2})

// secretBody is content under a customer's key, with a checksum that tells what it is.
type secretBody struct {
	etagBody
	key *ssec.Key
}

func (b secretBody) Sums() (BodyDigests, error) {
	return BodyDigests{ETag: b.tag, Checksums: []Checksum{{Algo: "SHA256", Value: legibleSum(b.tag)}}}, nil
}
func (b secretBody) SSEC() *ssec.Key { return b.key }

func secret(data []byte, key *ssec.Key) secretBody {
	return secretBody{etagBody{bytes.NewReader(data), tagOf(data)}, key}
}

func putSecret(ctx context.Context, s *Store, k Key, data []byte, key *ssec.Key) error {
	info, err := s.Put(ctx, plainBucket, k, nil, int64(len(data)), secret(data, key), WriteOptions{})
	if err == nil && (info.Size != int64(len(data)) || len(info.Checksums) != 1 || !info.Encrypted) {
		err = fmt.Errorf("put of %d bytes answered %+v", len(data), info)
	}
	return err
}

// TestEncryptedRanges: every range of an encrypted object of any size decrypts to the matching plaintext.
func TestEncryptedRanges(t *testing.T) {
	const room = 4*kib - ssec.Overhead
	c := newTestCluster(t, 60, 4*kib)
	for i, size := range []int{0, 1, InlineMax, InlineMax + 1, 10 * room, 10*room + 1, 32*room + 7} {
		data, k := content(byte(i), size), Key(fmt.Sprint(size))
		c.nodes[i%3].must(func(ctx context.Context, s *Store) error {
			return putSecret(ctx, s, k, data, aliceKey)
		})
		reader := c.nodes[(i+1)%3]
		rapid.Check(t, func(t *rapid.T) {
			off := rapid.IntRange(0, size).Draw(t, "offset")
			n := rapid.IntRange(0, size-off).Draw(t, "bytes")
			err := reader.do(func(ctx context.Context, s *Store) error {
				o, err := s.Get(ctx, testBucket, k, GetOptions{Offset: int64(off), SSEC: aliceKey})
				if err != nil {
					return err
				}
				defer o.Close()
				got, err := readRange(ctx, o, int64(off), int64(n))
				if err == nil && (!bytes.Equal(got, data[off:off+n]) ||
					o.Info().Checksums[0].Value != legibleSum(tagOf(data))) {
					err = fmt.Errorf("%d bytes from %d of %d differ", n, off, size)
				}
				return err
			})
			if err != nil {
				t.Fatal(err)
			}
		})
	}
	c.checkBuffersReleased()
}

// TestEncryptedParts: parts of an encrypted upload may arrive in any order and more than once, but require
// the upload's key. Completion does not require the key.
func TestEncryptedParts(t *testing.T) {
	c := newTestCluster(t, 61, 256*kib)
	one, two := content(1, PartSizeMin+77), content(2, 999)
	for name, key := range map[Key]*ssec.Key{"with the key": aliceKey, "without": nil} {
		c.nodes[0].must(func(ctx context.Context, s *Store) error {
			id, err := s.Uploads().CreateUpload(ctx, testBucket, name, nil, "SHA256", "", aliceKey, UploadOptions{})
			if err != nil {
				return err
			}
			part := func(n int, data []byte, key *ssec.Key) error {
				_, err := s.Uploads().PutPart(ctx, testBucket, name, id, n, int64(len(data)), secret(data, key),
					PartOptions{})
				return err
			}
			err = errors.Join(part(2, two, aliceKey), part(1, two, aliceKey), part(1, one, aliceKey))
			if err != nil {
				return err
			}
			if err := part(3, two, nil); !errors.Is(err, ErrEncrypted) {
				return fmt.Errorf("part without the key: %v", err)
			}
			if err := part(3, two, bobKey); !errors.Is(err, ErrUploadKey) {
				return fmt.Errorf("part with another key: %v", err)
			}
			var sums int
			info, err := s.Uploads().CompleteUpload(ctx, plainBucket, name, id, CompleteOptions{
				Size:  -1,
				SSEC:  key,
				Parts: []PartRef{{Number: 1, ETag: tagOf(one)}, {Number: 2, ETag: tagOf(two)}},
				Combine: func(up UploadInfo, parts []PartInfo) (BodyDigests, error) {
					for _, p := range parts {
						sums += len(p.Checksums)
					}
					if sums == 0 {
						return BodyDigests{ETag: "whole-2"}, nil
					}
					return BodyDigests{ETag: "whole-2", Checksums: parts[0].Checksums}, nil
				},
			})
			if err == nil && (!info.Encrypted || (key != nil) != (sums == 2)) {
				err = fmt.Errorf("complete with key %v: %d checksums, %+v", key != nil, sums, info)
			}
			return err
		})
		c.nodes[1].must(func(ctx context.Context, s *Store) error {
			o, err := s.Get(ctx, testBucket, name, GetOptions{SSEC: aliceKey})
			if err != nil {
				return err
			}
			defer o.Close()
			got, err := readRange(ctx, o, 0, o.Info().Size)
			if err == nil && !bytes.Equal(got, slices.Concat(one, two)) {
				err = errors.New("the parts differ")
			}
			for i, data := range [][]byte{one, two} {
				sums := o.Parts()[i].Checksums
				if (err == nil && (len(sums) > 0) != (key != nil)) ||
					(len(sums) > 0 && sums[0].Value != legibleSum(tagOf(data))) {
					err = fmt.Errorf("part %d has the checksums %v", i+1, sums)
				}
			}
			return err
		})
	}
	c.checkBuffersReleased()
}

// TestEncryptedKeys: an encrypted object is readable only with its key, a key is rejected for other objects,
// and a copy can change the key.
func TestEncryptedKeys(t *testing.T) {
	c := newTestCluster(t, 62, 64*kib)
	data := content(5, 200*kib)
	c.nodes[0].must(func(ctx context.Context, s *Store) error {
		if _, err := put(ctx, s, "plain", data); err != nil {
			return err
		}
		return putSecret(ctx, s, "secret", data, aliceKey)
	})
	for _, x := range []struct {
		k    Key
		key  *ssec.Key
		want error
	}{
		{k: "secret", key: aliceKey, want: nil},
		{k: "secret", key: nil, want: ErrEncrypted},
		{k: "secret", key: bobKey, want: ErrWrongKey},
		{k: "plain", key: nil, want: nil},
		{k: "plain", key: aliceKey, want: ErrNotEncrypted},
	} {
		for what, f := range map[string]func(context.Context, *Store) error{
			"get": func(ctx context.Context, s *Store) error {
				o, err := s.Get(ctx, testBucket, x.k, GetOptions{SSEC: x.key})
				if err == nil {
					o.Close()
				}
				return err
			},
			"copy": func(ctx context.Context, s *Store) error {
				_, err := s.Copier().Copy(ctx, plainBucket, "copy", CopySource{
					Bucket: testBucket,
					Key:    x.k,
					SSEC:   x.key,
					Check:  func(Info) error { return nil },
					Body:   func(r io.Reader) Body { return secretBody{etagBody{r, "copy"}, bobKey} },
				},
					nil, WriteOptions{})
				if err != nil {
					return err
				}
				o, err := s.Get(ctx, testBucket, "copy", GetOptions{SSEC: bobKey})
				if err != nil {
					return err
				}
				defer o.Close()
				if got, err := readRange(ctx, o, 0, o.Info().Size); err != nil || !bytes.Equal(got, data) {
					return fmt.Errorf("the copy differs: %v", err)
				}
				return nil
			},
		} {
			if err := c.nodes[1].do(f); !errors.Is(err, x.want) {
				t.Errorf("%s of %s with key %v: %v, want %v", what, x.k, x.key != nil, err, x.want)
			}
		}
	}
	c.checkBuffersReleased()
}

// TestEncryptedAtRest: neither disks nor metadata contain the plaintext, its digests or the key.
func TestEncryptedAtRest(t *testing.T) {
	c := newTestCluster(t, 63, 64*kib)
	text := bytes.Repeat([]byte("the content of a secret object. "), 4*kib)
	key := ssec.NewKey([32]byte([]byte("the key that the customer keeps.")))
	c.nodes[0].must(func(ctx context.Context, s *Store) error {
		if err := errors.Join(putSecret(ctx, s, "small", text[:999], key),
			putSecret(ctx, s, "large", text, key)); err != nil {
			return err
		}
		id, err := s.Uploads().CreateUpload(ctx, testBucket, "upload", nil, "SHA256", "FULL_OBJECT", key,
			UploadOptions{})
		if err != nil {
			return err
		}
		_, err = s.Uploads().PutPart(ctx, testBucket, "upload", id, 1, int64(len(text)), secret(text, key),
			PartOptions{})
		if err != nil {
			return err
		}
		_, err = s.Uploads().CompleteUpload(ctx, plainBucket, "upload", id, CompleteOptions{
			Size:  -1,
			SSEC:  key,
			Parts: []PartRef{{Number: 1, ETag: tagOf(text)}},
			Combine: func(UploadInfo, []PartInfo) (BodyDigests, error) {
				return BodyDigests{ETag: "x-1", Checksums: []Checksum{{Algo: "SHA256", Value: legibleSum("all")}}}, nil
			},
		})
		return err
	})
	c.Run(time.Minute)
	for _, n := range c.nodes {
		check := func(what string, stored []byte) {
			for _, leak := range []string{"secret object", "sum of ", "customer keeps"} {
				if bytes.Contains(stored, []byte(leak)) {
					t.Errorf("%s: %s tells %q", n.Name, what, leak)
				}
			}
		}
		rows := 0
		n.kv.Reader().Ascend(nil, nil, func(k, v []byte) bool { check("a row", v); rows++; return true })
		for _, h := range n.disk.Files() {
			check("a block", n.disk.Peek(h))
		}
		if rows == 0 || len(n.disk.Files()) == 0 {
			t.Errorf("%s: %d rows and %d blocks were looked at", n.Name, rows, len(n.disk.Files()))
		}
	}
}

// swapBlocks puts the second block of an open object in the place of the first.
func swapBlocks(o *Object) {
	hashes, _ := o.segments[0].hashes.Get(o.ctx)
	hashes = bytes.Clone(hashes)
	copy(hashes, hashes[model.HashLen:])
	id := o.segments[0].id
	o.segments = nil
	o.cacheSegment(id, hashes)
	o.prefetch.release()
	o.prefetch = nil
}

// TestEncryptedTampering: an attacker with write access to the disks but no key cannot make a reader accept
// modified or truncated content.
func TestEncryptedTampering(t *testing.T) {
	c := newTestCluster(t, 64, 64*kib)
	data := content(1, 200*kib)
	c.nodes[0].must(func(ctx context.Context, s *Store) error {
		return putSecret(ctx, s, "k", data, aliceKey)
	})
	for name, x := range map[string]struct {
		change func(o *Object)
		want   error
	}{
		"nothing":         {change: func(*Object) {}, want: nil},
		"another block":   {change: func(o *Object) { swapBlocks(o) }, want: block.ErrCorrupt},
		"cut off":         {change: func(o *Object) { o.version.Size = o.version.BlockSize }, want: ErrWrongKey},
		"emptied":         {change: func(o *Object) { o.version.Size = 0 }, want: ErrWrongKey},
		"another version": {change: func(o *Object) { o.version.ID[0]++ }, want: ErrWrongKey},
	} {
		err := c.nodes[1].do(func(ctx context.Context, s *Store) error {
			o, err := s.Get(ctx, testBucket, "k", GetOptions{SSEC: aliceKey})
			if err != nil {
				return err
			}
			defer o.Close()
			x.change(o)
			if err := o.version.DecryptChecksums(testBucket, "k", aliceKey); err != nil {
				return err
			}
			_, err = readRange(ctx, o, 0, o.version.Size)
			return err
		})
		if !errors.Is(err, x.want) {
			t.Errorf("%s: %v, want %v", name, err, x.want)
		}
	}
	c.checkBuffersReleased()
}

// legibleSum returns a checksum whose stored form is easy to search for.
func legibleSum(name string) string {
	return base64.StdEncoding.EncodeToString([]byte("sum of " + name))
}

// TestEncryptedBlocksHaveDistinctSalts checks that no two blocks share a message key, even if their content, position
// and customer key are equal.
func TestEncryptedBlocksHaveDistinctSalts(t *testing.T) {
	c := newTestCluster(t, 1, 4*kib)
	a, key := c.nodes[0], ssec.NewKey([32]byte{1})
	for range 2 {
		a.must(func(ctx context.Context, s *Store) error { return putSecret(ctx, s, "k", make([]byte, 40*kib), key) })
	}
	c.Run(time.Second)
	files, salts := a.disk.Files(), map[string]bool{}
	for _, h := range files {
		stored := a.disk.Peek(h)
		salts[string(stored[len(stored)-17:len(stored)-1])] = true // the salt precedes the trailer of one byte
	}
	if len(files) < 20 || len(salts) != len(files) {
		t.Errorf("%d blocks have %d salts", len(files), len(salts))
	}
}
